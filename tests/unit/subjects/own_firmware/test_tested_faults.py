"""A cluster that cannot recover from a fault never passes, however its inputs and faults happen to fall."""

from dataclasses import replace
from random import Random

import pytest
from brownout.config.campaign.shared_state import BoardInput
from brownout.verdicts import check_history
from cluster_script import COLOUR, ROLES, ClusterScript

BOARDS = ("b1", "b2", "b3")


def find_check(history, name):
    return next(check for check in check_history(history)["checks"] if check["name"] == name)


def press(script, at_s, board, entry_index=0):
    return script.do(at_s, lambda: script.script.observer.record_input(board, "a press", entry_index))


def play_counters(seed, *, resends):
    """Boards count presses, and take the highest count. Returns the script, and whether they differed at the heal."""
    random, counts = Random(seed), dict.fromkeys(BOARDS, 0)
    value_count = random.choice([2, 3, 99])
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour 0").split(4, 12, "b1", "b2 b3")

    def send(at_s, count, boards):
        for board in boards:
            if count > counts[board]:
                counts[board] = count
                script.say(at_s + 0.1, board, f"colour {count % value_count}")

    for at_s in sorted(random.sample(range(5, 11), random.randint(1, 4))):
        side = random.choice([BOARDS[:1], BOARDS[1:]])
        press(script, at_s, side[0])
        send(at_s, counts[side[0]] + 1, side)
    has_differed = len({count % value_count for count in counts.values()}) > 1
    if resends:
        send(12.5, max(counts.values()), BOARDS)
    for at_s in sorted(random.sample([14, 15, 23], random.randint(0, 2))):
        press(script, at_s, board := random.choice(BOARDS))
        send(at_s, counts[board] + 1, BOARDS)
    return script, has_differed


@pytest.mark.repeats(keep=24)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(30))
def test_only_boards_that_resend_pass_and_only_if_they_had_to(seed):
    assert play_counters(seed, resends=False)[0].judge()[0] in ("invalid", "unknown")
    script, has_differed = play_counters(seed, resends=True)
    check = find_check(script.history(), "agreement")
    assert check["verdict"] == ("valid" if has_differed else "unknown")
    assert check["metrics"]["partitions_to_settle"] == has_differed


def change_alike(**options):
    script = ClusterScript(state=COLOUR, **options).say(0, "b1 b2 b3", "colour 0").split(4, 12, "b1", "b2 b3")
    return script.say(6, "b1 b2 b3", "colour 1")


def test_equal_sides_are_tested_if_they_add_up_their_counts():
    assert change_alike().say(13, "b1 b2 b3", "colour 2").judge()[0] == "valid"
    assert change_alike().say(23, "b1 b2 b3", "colour 2").judge()[0] == "unknown"


@pytest.mark.parametrize(
    ("options", "status"),
    [({}, "unknown"), ({"only": "split"}, "valid"), ({"only": "split", "by_kind": True}, "unknown")],
)
def test_row_of_a_partition_says_that_it_tested_nothing(options, status):
    script = change_alike(**options)
    assert script.judge()[0] == status
    assert "to settle" in next(
        row["detail"] for row in check_history(script.history())["outages"] if row["outage"] == "split"
    )


@pytest.mark.parametrize(("pressed", "status"), [("b1", "valid"), ("b3", "unknown")])
def test_change_may_go_around_a_cut_link(pressed, status):
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour 0").say(6.1, "b1 b2 b3", "colour 1")
    script.add_fault("one_way", 4, 12, ["b1", "b2"], cuts=[[["b1"], ["b2"]]], **{"from": ["b1"], "to": ["b2"]})
    assert press(script, 6, pressed).judge()[0] == status


@pytest.mark.parametrize(("last", "status"), [("off", "unknown"), ("red", "valid")])
def test_change_that_is_undone_during_a_cut_tests_nothing(last, status):
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour off").cut(4, 12, "b3").say(5, "b1 b2", "colour on")
    script.say(8, "b1 b2", f"colour {last}").say(12.1, "b3", "colour off")
    assert script.say(13, "b3", f"colour {last}").judge()[0] == status


@pytest.mark.parametrize("successor", ["b1", "b2"])
@pytest.mark.parametrize("cut_boards", ["b1", "b1 b2", "b1 b2 b3"])
def test_election_after_the_leaders_return_is_no_takeover(cut_boards, successor):
    script = ClusterScript(**ROLES).say(0.5, "b1", "leading").say(7, successor, "leading")
    for board in cut_boards.split():
        script.cut(4, 6, board)
    assert script.judge("one leader")[0] == "unknown"


@pytest.mark.parametrize(("restarted", "count"), [("b2", 0), ("b3", 1)])
def test_claim_of_a_board_that_boots_is_no_takeover(restarted, count):
    script = ClusterScript(**ROLES).say(0.5, "b1", "leading").cut(4, 14, "b1").cut(5, 6, restarted)
    check = find_check(script.say(7, "b2", "leading").history(), "one leader")
    assert (check["verdict"], check["metrics"]["faults_with_elections"]) == ("valid" if count else "unknown", count)


def test_only_candidate_need_only_return():
    script = ClusterScript(leads=replace(ROLES["leads"], boards=("b1",)), follows=ROLES["follows"])
    assert script.say(0.5, "b1", "leading").cut(4, 6, "b1").say(7, "b1", "leading").judge("one leader")[0] == "valid"


@pytest.mark.parametrize(
    ("late_key", "counts"), [("mode", {"rowN": 1, "mode": 0}), ("row2", {"rowN": 1}), ("row1", {"rowN": 1})]
)
def test_one_stored_key_does_not_stand_for_another(late_key, counts):
    script = (
        ClusterScript(12, 1, promised=r"^put (?P<key>\S+) (?P<value>.+)")
        .say(1, "b1", "put row1 5")
        .cut(4, 6, "b1", 0.1)
    )
    script.say(6.2, "b1", "found row1 5").say(9, "b1", f"put {late_key} 6")
    check = find_check(script.history(), "remembers")
    assert (check["metrics"]["looked_at_by_setting"], check["metrics"]["looked_at_after_a_promise"]) == (counts, 1)
    assert check["verdict"] == ("valid" if all(counts.values()) else "unknown")


@pytest.mark.parametrize(("stored_s", "found", "status"), [(2, 1, "valid"), (9, 0, "unknown")])
def test_numbered_settings_each_need_their_restart(stored_s, found, status):
    script = ClusterScript(12, 1, promised=r"^put (?P<key>\S+) (?P<value>.+)").cut(4, 6, "b1", 0.1)
    script.say(0.1, "b1", "found relay1 0", "found relay2 0").say(1, "b1", "put relay1 1")
    script.say(stored_s, "b1", "put relay2 1").say(6.2, "b1", "found relay1 1", f"found relay2 {found}")
    assert script.judge("remembers")[0] == status


@pytest.mark.parametrize(("value", "status"), [(5, "unknown"), (6, "valid")])
def test_stored_default_proves_nothing(value, status):
    script = ClusterScript(12, 1, promised=r"^put (?P<key>\S+) (?P<value>.+)").say(0.1, "b1", "found n 5")
    script.say(1, "b1", f"put n {value}").cut(4, 6, "b1", 0.1).say(6.2, "b1", f"found n {value}")
    assert script.judge("remembers")[0] == status


@pytest.mark.parametrize(("input_s", "status"), [(13.9, "unknown"), (14.1, "valid")])
def test_key_that_catches_up_does_not_excuse_one_that_an_input_overwrites(input_s, status):
    script = ClusterScript(state=COLOUR).split(4, 12, "b1", "b2 b3").say(0, "b1 b2 b3", "colour 0 in idle")
    script.say(6, "b1", "colour 1 in hall", "colour 1 in porch").say(13, "b2 b3", "colour 1 in hall")
    found, detail = press(script, input_s, "b1").say(14, "b2 b3", "colour 1 in porch").judge()
    assert found == status and ("`idle` changed during none" in detail) == (status == "valid")


@pytest.mark.parametrize("kind", ["broker_kill", "isolate", "roaming"])
@pytest.mark.parametrize(("change_s", "status"), [(16, "unknown"), (25, "valid")])
def test_boards_must_share_a_change_after_a_network_outage(kind, change_s, status):
    script = change_alike().say(13, "b1 b2 b3", "colour 2").add_fault(kind, 18, 20, [*BOARDS])
    observer = script.script.observer
    script.do(18, lambda: observer.record_network_change(BOARDS, available=False, reason=kind))
    script.do(20, lambda: observer.record_network_change(BOARDS, available=True, reason=kind))
    assert script.say(change_s, "b1 b2 b3", "colour 3").judge()[0] == status


@pytest.mark.parametrize(
    ("habit", "counts"),
    [("keeps", {"hall": 1}), ("gets an input", {"hall": 0}), ("changes another key", {"hall": 1, "porch": 0})],
)
def test_each_changed_key_must_outlast_the_blackout(habit, counts):
    script = ClusterScript(state=replace(COLOUR, lasts=True)).say(
        0, "b1 b2 b3", "colour 0 in hall", "colour 0 in porch"
    )
    lines = "colour 1 in hall", "colour 0 in porch"
    script.say(2, "b1 b2 b3", *lines).cut(4, 6, "b2").say(6.2, "b2", *lines).say(16.2, "b1 b2 b3", *lines)
    for board in BOARDS:
        script.cut(14, 16, board)
    if habit == "gets an input":
        press(script, 16.1, "b1")
    if habit == "changes another key":
        script.say(25, "b1 b2 b3", "colour 1 in porch")
    check = find_check(script.history(), "agreement")
    assert check["metrics"]["blackouts_by_key"] == counts
    assert check["verdict"] == ("valid" if habit == "keeps" else "unknown")


@pytest.mark.parametrize(("healed_s", "verdicts"), [(11.5, ("valid", "unknown")), (11.9, ("unknown", "valid"))])
def test_fault_ends_when_its_link_returns_however_late_that_is_recorded(healed_s, verdicts):
    script = ClusterScript(board_count=2, state=COLOUR, **ROLES).split(4, 12, "b1", "b2").say(0, "b1 b2", "colour 0")
    script.say(0.5, "b1", "leading").say(6, "b1", "colour 1").say(11.7, "b2", "colour 1", "leading")
    history, at_ns = script.say(13, "b2", "following").history(), int(healed_s * 1e9)
    change = {"resource": "link rule", "board": "b2", "is_taken": False, "earliest_ns": at_ns, "latest_ns": at_ns}
    *records, healed = history.faults
    history = replace(history, faults=[*records, replace(healed, evidence={"changes": [change]})])
    assert tuple(find_check(history, name)["verdict"] for name in ("agreement", "one leader")) == verdicts


def test_input_just_after_a_network_outage_is_no_catching_up():
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour 0").add_fault("isolate", 4, 12, ["b3"])
    observer = script.script.observer
    script.do(4, lambda: observer.record_network_change(["b3"], available=False, reason="isolate"))
    script.do(12, lambda: observer.record_network_change(["b3"], available=True, reason="isolate"))
    assert press(script, 12.5, "b1").say(12.6, "b1 b2 b3", "colour 1").judge()[0] == "unknown"


@pytest.mark.parametrize(("from_s", "status"), [(2, "valid"), (14, "unknown")])
def test_steady_inputs_excuse_only_the_faults_that_they_span(from_s, status):
    script = change_alike(inputs=(BoardInput(at_s=from_s, every_s=4, pin=0),))
    assert press(script, 14, "b1").say(14.1, "b1 b2 b3", "colour 2").judge()[0] == status


@pytest.mark.parametrize(("entry_index", "status"), [(0, "valid"), (1, "unknown"), (2, "unknown")])
def test_steady_input_excuses_no_other_input(entry_index, status):
    inputs = BoardInput(at_s=2, every_s=4, pin=5), BoardInput(at_s=14, pin=0), BoardInput(at_s=14, every_s=4, pin=0)
    script = press(change_alike(inputs=inputs), 14, "b1", entry_index)
    assert script.say(14.1, "b1 b2 b3", "colour 2").judge()[0] == status


@pytest.mark.parametrize(
    ("cut_s", "agreed_s", "status"), [(10, 16.2, "unknown"), (14, 16.2, "unknown"), (14, 13, "valid")]
)
def test_restart_does_not_settle_a_partition(cut_s, agreed_s, status):
    script = ClusterScript(board_count=2, state=COLOUR).split(4, 12, "b1", "b2").cut(cut_s, 16, "b2")
    script.say(0, "b1 b2", "colour 0").say(6, "b1", "colour 1").say(agreed_s, "b2", "colour 1")
    assert script.say(16.3, "b2", "colour 1").judge()[0] == status


@pytest.mark.parametrize(("other_program", "status"), [("hub", "valid"), ("node", "unknown")])
def test_each_program_needs_its_own_restart(other_program, status):
    programs = {"b1": "hub", "b2": other_program}
    script = ClusterScript(12, 2, programs=programs, promised=r"^put (?P<key>\S+) (?P<value>.+)")
    script.say(1, "b1 b2", "put n 5").cut(4, 6, "b2", 0.1).say(6.2, "b2", "found n 5")
    assert script.judge("remembers")[0] == status


def test_restart_before_the_only_promise_does_not_test_it():
    script = ClusterScript(12, 1).say(0.1, "b1", "found n 0").cut(4, 6, "b1", 0.1).say(6.2, "b1", "found n 0")
    assert script.say(9, "b1", "promised n 1").judge("remembers")[0] == "unknown"
