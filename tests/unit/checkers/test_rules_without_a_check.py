"""What a run holds against a user's protocol without a check of the user's, and what it does not."""

from random import Random

import pytest
from brownout.history.types import check_status
from notes_protocol import BLACKOUT, BUSY, NOT_STORED, add, declare, write_notes
from sim_runner import find_check, run_on_sim, verdicts_by_check

pytestmark = pytest.mark.rest
LEAK = add(boot="self.seen = []", message="self.seen.append(list(fields[0]))")
BUSY_AFTER_RESTART = add(request=f"if self.node.boot > 1 and self.node.board > 1:\n    {BUSY}")


def list_failed(run):
    return {name: find_check(run, name)["detail"] for name, v in verdicts_by_check(run).items() if v == "invalid"}


def test_updates_that_a_blackout_loses_are_a_violation(tmp_path):
    # The load ends soon after the blackout, so the versions do not reach their former height again.
    faults = BLACKOUT.replace("at_s = 1.0", "at_s = 5.0")
    tables = "[workload]\nfurther_round = false"
    run = run_on_sim(write_notes(tmp_path, NOT_STORED, faults=faults, tables=tables, duration_s=5.6))
    assert list(list_failed(run)) == ["updates"]
    assert '"forgets": True' in find_check(run, "updates")["earliest"]["remedy"]
    assert "forgot what" not in str(run.checks)

    sound = run_on_sim(write_notes(tmp_path, faults=faults, tables=tables, duration_s=5.6))
    assert (sound.verdict, check_status(find_check(sound, "updates"))) == ("valid", "valid")
    declared = run_on_sim(write_notes(tmp_path, NOT_STORED, declare("forgets"), faults=faults, duration_s=5.6))
    assert declared.verdict == "valid" and "updates" not in verdicts_by_check(declared)


def test_a_board_that_stays_busy_after_its_restart_is_a_violation(tmp_path):
    failed = list_failed(run_on_sim(write_notes(tmp_path, *BUSY_AFTER_RESTART, faults=BLACKOUT)))
    assert "only with `busy`" in failed["liveness"]


@pytest.mark.parametrize(
    "exemption", [declare("only_leader_answers"), ('(200, "note")', '(200, "note", {"may_stay_busy": True})')]
)
def test_a_protocol_can_exempt_its_busy_boards(tmp_path, exemption):
    assert run_on_sim(write_notes(tmp_path, *BUSY_AFTER_RESTART, exemption, faults=BLACKOUT)).verdict == "valid"


def test_memory_that_grows_without_requests_is_a_violation_unless_the_campaign_allows_it(tmp_path):
    assert "`Notes.seen` grew most" in list_failed(run_on_sim(write_notes(tmp_path, *LEAK)))["degradation"]
    assert run_on_sim(write_notes(tmp_path, *LEAK, checks="allow_degradation = true")).verdict == "valid"


@pytest.mark.parametrize(
    "end", ["raise SystemExit", "raise SystemExit(0)", "raise KeyboardInterrupt", "raise GeneratorExit"]
)
@pytest.mark.parametrize("place", ["request", "message"])
def test_a_protocol_that_ends_has_crashed(tmp_path, place, end):
    assert "crashes" in list_failed(run_on_sim(write_notes(tmp_path, *add(**{place: end}))))


LAST_VERSIONS = """
def check(run):
    last = {event.board: event.fields["total"] for event in run.of("notes_total")}
    assert len(set(last.values())) == 1, "the totals differ"
"""
REPORTS_TOTAL = [
    ('ABOUT = {"same": True}', 'EVENTS = ((200, "notes_total", "total:u"),)'),
    *add(boot="self.asked_ms = 0", request="self.asked_ms = self.node.now_ms"),
    *add(timer="self.node.emit(200, (sum(row[0] for row in self.rows.values()),))"),
]


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(6))
def test_boards_get_quiet_before_a_check_fails_their_last_state_but_must_then_settle(tmp_path, seed):
    (tmp_path / "check.py").write_text(LAST_VERSIONS)
    options = {"checks": 'file = "check.py"', "tables": "[workload]\noperations_per_s = 30"}
    assert run_on_sim(write_notes(tmp_path, *REPORTS_TOTAL, **options), seed).verdict == "valid"
    oscillates = (
        "(sum(row",
        "(self.node.board * (self.node.now_ms - self.asked_ms < 3000 or self.node.now_ms // 200 % 3 == 0) + sum(row",
    )
    assert "the totals differ" in str(
        list_failed(run_on_sim(write_notes(tmp_path, *REPORTS_TOTAL, oscillates, **options), seed))
    )


PLAIN_LOG = add(
    boot="self.count = stored.get(0x30001)\nself.count = codec.unpack('u', self.count)[0] if self.count else 0",
    request="self.count += 1\nself.node.persist(0x30001, codec.pack('u', (self.count,)))\n"
    "self.node.persist(0x31000 + self.count, bytes(200))",
)


def test_requests_that_a_run_adds_do_not_fill_a_journal(tmp_path):
    kinds = ['kind = "cut"\nselect = "random:1"', 'kind = "isolate"\nselect = "random:1"', 'kind = "blackout"']
    faults = "".join(f"[[fault]]\n{kind}\nat_s = {1 + 2 * index}\nfor_s = 1\n" for index, kind in enumerate(kinds))
    options = {"faults": faults, "duration_s": 7, "tables": "[workload]\noperations_per_s = 45"}
    run = run_on_sim(write_notes(tmp_path, *PLAIN_LOG, **options))
    assert run.verdict == "valid"
    assert run.history.manifest["filling_requests"] > len(run.history.operations)


EXPIRES = [
    declare("forgets"),
    ('"same": True', ""),
    *add(timer="if self.node.now_ms // 200 % 10 == 9:\n    self.rows.clear()\n    self.node.persist(0x30000, b'')"),
]
# The board with the lowest number that has been heard lately leads. The protocol declares nothing about that.
LEADER_SERVES = add(
    boot="self.heard = {}",
    message="self.heard[source] = self.node.now_ms",
    request="if self.node.now_ms < 500 or any(\n"
    "    board < self.node.board and self.node.now_ms - at < 500 for board, at in self.heard.items()\n"
    f"):\n    {BUSY}",
)
SOUND_DESIGNS = {
    "plain": [],
    "RAM only": [NOT_STORED, declare("forgets")],
    "expiry": EXPIRES,
    "only the leader serves": LEADER_SERVES,
    "bounded log": add(boot="self.log = []", message="self.log = self.log[-300:] + [(source, self.node.now_ms)]"),
    "growing set": add(boot="self.values = set()", message="self.values.update(row[3] for row in fields[0])"),
}
DRAWN_FAULTS = (
    'kind = "cut"\nselect = "random:1"',
    'kind = "cut"\nselect = "random:2"',
    'kind = "blackout"',
    'kind = "isolate"\nselect = "random:1"',
    'kind = "split"\nshape = "majority-minority"',
    'kind = "loss"\npercent = 30',
)


@pytest.mark.repeats(keep=len(SOUND_DESIGNS))
@pytest.mark.parametrize("seed", range(300))
def test_no_sound_design_is_accused_in_a_drawn_campaign(tmp_path, seed):
    random, faults, at_s = Random(seed), "", 0.0
    for _ in range(random.randint(1, 3)):
        at_s += random.uniform(0.2, 1.5)
        for_s = random.uniform(0.2, 1.5)
        faults += f"[[fault]]\n{random.choice(DRAWN_FAULTS)}\nat_s = {at_s:.2f}\nfor_s = {for_s:.2f}\n"
        at_s += for_s
    load = f"[workload]\nclients = {random.randint(1, 4)}\noperations_per_s = {random.choice((3, 10, 30))}"
    design = list(SOUND_DESIGNS.values())[seed % len(SOUND_DESIGNS)]
    options = {
        "campaign": f"voters = {random.choice((3, 4, 5))}",
        "duration_s": round(at_s + random.uniform(0.1, 2), 2),
    }
    assert (
        list_failed(
            run_on_sim(write_notes(tmp_path, *design, faults=faults, tables=load, progress_s=10, **options), seed)
        )
        == {}
    )
