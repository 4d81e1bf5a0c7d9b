"""What has to be true of the story of any failure."""

from itertools import combinations
from xml.etree import ElementTree

from brownout.checkers.register import register_calls_by_key
from brownout.consistency.linearizability.counter_examples import loosen_update
from brownout.consistency.linearizability.models import CAS_REGISTER
from brownout.consistency.linearizability.search import KeySearch, SearchAnswer
from brownout.history.examination import all_operations
from brownout.output.report import picture
from brownout.output.story import tell_story
from brownout.output.story.faults import list_fault_spans
from brownout.output.story.steps import Role, select_steps

LINE_HEIGHT = 12
IN_FLIGHT_S = 0.1  # what a board sent before it lost its power may arrive this much later


def require_true_story(verdict, history):
    """Holds the story of each failed check to the run, as if that check had failed first. Returns the first story."""
    for check in (check for check in verdict["checks"] if check["verdict"] == "invalid"):
        story = tell_story({**verdict, "checks": [check], "first": None}, history)
        assert story.kind
        assert all(step.fault or step.entry in story.proof for step in story.steps), "no step is made up"
        assert all(story.board in step.boards for step in story.steps if step.is_offence and step.boards), story
        _require_no_step_without_power(story, history)
        _require_labels_apart(story)
        if story.check == "linearizability":
            _require_smallest_proof(story, history)
    return tell_story(verdict, history)


def _require_labels_apart(story):
    boxes = []
    drawing = picture.draw_story(story, select_steps(story.steps, picture.MAX_STEPS)) or "<svg/>"
    for label in ElementTree.fromstring(drawing).iter("text"):
        width = len(label.text or "") * picture.LETTER_WIDTH
        left = float(label.get("x")) - width * {"middle": 0.5, "end": 1}.get(label.get("text-anchor"), 0)
        boxes.append((left, left + width, float(label.get("y")), label.text))
    for one, other in combinations(boxes, 2):
        assert one[1] <= other[0] or other[1] <= one[0] or abs(one[2] - other[2]) >= LINE_HEIGHT, (one, other)


def _require_no_step_without_power(story, history):
    """Only plain cuts count: their boards are off for at least the planned time."""
    planned_faults = history.planned_faults()
    for cut in (span for span in list_fault_spans(history) if span.kind in ("cut", "blackout")):
        off_s = 0 if planned_faults[cut.id]["parameters"].get("stagger_s") else planned_faults[cut.id]["for_s"]
        for step in story.steps:
            is_act = "step" in step.entry or (step.role is Role.OPERATION and step.until_s is not None)
            is_during_cut = is_act and cut.from_s + IN_FLIGHT_S < step.shown_s < cut.from_s + off_s - IN_FLIGHT_S
            assert not (is_during_cut and set(step.boards) & set(cut.boards)), (step, cut)


def _require_smallest_proof(story, history):
    """Where a write is taken out, its value may have been written at any time: else every read of it would fail."""
    operations = {(one.client, one.request): one for one in all_operations(history)}
    steps = [operations[entry["client"], entry["request"]] for entry in story.proof]
    (calls,) = register_calls_by_key(steps).values()
    all_calls = register_calls_by_key(list(operations.values()))[steps[0].key]

    def fails(kept_calls):
        seen_values = {value for call in kept_calls for value in CAS_REGISTER.observed_values(call)}
        kept = [call.source for call in kept_calls]
        writes = [write for call in all_calls if call.source not in kept for write in loosen_update(call, CAS_REGISTER)]
        sources = [write for write in writes if write.argument in seen_values]
        return KeySearch([*sources, *kept_calls], CAS_REGISTER).resume(10**6) is SearchAnswer.NO

    assert KeySearch(calls, CAS_REGISTER).resume(10**6) is SearchAnswer.NO, story
    for call in calls:
        assert not fails([other for other in calls if other is not call]), (call, story)
