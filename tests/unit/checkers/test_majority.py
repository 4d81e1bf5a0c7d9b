"""Progress is due exactly when a brute-force count of who was connected says so, and the firmware makes it."""

from __future__ import annotations

import json
from dataclasses import replace
from itertools import combinations, pairwise, permutations
from pathlib import Path
from random import Random

import pytest
from brownout.checkers import majority
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.quorums import QuorumTimeline
from brownout.errors import UsageError
from brownout.history.types import Check, History, Operation, Verdict
from brownout.measuring.metrics.figures import measure_run
from brownout.protocols.registry import PROGRESS_NEEDS
from sim_runner import find_check, parse_campaign_text, parse_schedule, run_on_sim
from thoroughness import quick_or_long

SLOT_S = 0.5  # generated faults begin and end on this grid
SLOT_COUNT = 28
WINDOW_SLOTS = 15  # the bound is a little less, so that it ends inside the last one


def campaign_text(voter_count: int, duration_s: float, faults: list[dict], tables: str = "", rate: float = 3.0) -> str:
    text = f"[campaign]\nname = 'partition'\nduration_s = {duration_s}\nvoters = {voter_count}\nprotocols = ['vote']\n"
    text += f"[workload]\noperations_per_s = {rate}\n{tables}\n"
    return text + "".join(
        "[[fault]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in fault.items()) for fault in faults
    )


def draw_faults(random: Random, boards: list[str]) -> list[dict]:
    """Overlapping faults, many of them longer than the default bound."""
    faults, uncut = [], list(boards)
    for _ in range(random.randint(1, 5)):
        first = random.randint(1, 4) if random.random() < 0.7 else random.randint(1, SLOT_COUNT - 3)
        last = (
            random.randint(SLOT_COUNT - 4, SLOT_COUNT - 2) if first <= 4 else random.randint(first + 1, SLOT_COUNT - 2)
        )
        one, other, *rest = random.sample(boards, len(boards))
        some = rest[: random.randint(0, len(rest))]
        fault = random.choice(
            (
                {"kind": "split", "groups": [[one], [other]]},
                {"kind": "split", "groups": [[one], [other, *some]]},
                {"kind": "split", "groups": [[one, *some], [other, *rest[len(some) :]]]},
                {"kind": "split", "shape": random.choice(("bridge", "star", "chain", "ring")[: len(boards)])},
                {"kind": "one_way", "from": [one], "to": [other, *some]},
                {"kind": "one_way", "from": [other, *some], "to": [one]},
                {"kind": "isolate", "select": [one]},
                {"kind": "cut" if one in uncut else "isolate", "select": [one]},
            )
        )
        if fault["kind"] == "cut":
            uncut.remove(one)
        faults.append(fault | {"at_s": first * SLOT_S, "for_s": (last - first) * SLOT_S})
    return sorted(faults, key=lambda fault: fault["at_s"])


def broken_links(fault: dict, planned: dict, boards: list[str]) -> set[tuple[str, str]]:
    """A board without power or network has no link, not even to itself."""
    if "shape" in fault:
        cuts = planned["parameters"]["cuts"]
        cuts = [(cut["from"], cut["to"]) if isinstance(cut, dict) else cut for cut in cuts]
    elif "groups" in fault:
        cuts = [fault["groups"]]
    else:
        cuts = [(fault["from"], fault["to"]) if "from" in fault else (fault["select"], boards)]
    links = {(source, target) for sources, targets in cuts for source in sources for target in targets}
    return links | {link[::-1] for link in links}


def brute_force_members(boards: list[str], broken: set[tuple[str, str]], needs: str) -> set[str]:
    """Tries every set of boards."""
    members = set()
    for size in range(len(boards) if needs == "all" else len(boards) // 2 + 1, len(boards) + 1):
        for group in combinations(boards, size):
            has_hub = any(all((hub, board) not in broken for board in group) for hub in group)
            if has_hub if needs == "hub" else broken.isdisjoint(permutations(group, 2)):
                members.update(group)
    return members


def check_without_progress(history: History, needs: str, bound_s: float) -> Check:
    """Judges the same faults as if each boot had taken one command at once, and nothing was ever decided."""
    boots = [event for event in history.events if event.kind == "boot"]
    boots = [replace(boot, fields=boots[0].fields) for boot in boots]  # a reboot must not tell of decisions either
    events, operations = [], []
    for client, boot in enumerate(boots):
        fields = {"client": client, "request": 1, "operation": "put"}
        events += [boot, replace(boot, kind="submitted", sequence=boot.sequence + 1, fields=fields)]
        operations.append(Operation(client, client, 1, "put", "k", "v", None, boot.board, boot.received_ns))
    began_ns, times = history.manifest["began_ns"], Run(history).times
    for event in events[1::2]:  # the first boots come before the campaign
        late_ns = max(0, began_ns - times.happened_ns(event)) + 5_000_000
        event.received_ns, event.now_ms = event.received_ns + late_ns, event.now_ms + late_ns // 1_000_000
    manifest = history.manifest | {"checks": {"progress_within_s": bound_s, "progress_needs": needs}}
    return majority.check(Run(replace(history, events=events, operations=operations, manifest=manifest)))


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("seed", quick_or_long([*range(20), 436], range(2000)))
@pytest.mark.rest
def test_generated_partition_is_judged_as_brute_force_does(seed: int) -> None:
    random = Random(seed)
    boards = [f"b{number}" for number in range(1, random.choice((3, 4, 5, 5, 5, 6, 7)) + 1)]
    faults = draw_faults(random, boards)
    simulated = run_on_sim(parse_schedule(campaign_text(len(boards), SLOT_COUNT * SLOT_S, faults)), seed, traced=False)
    # A generated fault may be hidden behind another, and then cannot be proven.
    assert [check for check in simulated.checks if check["verdict"] != "valid" and check["name"] != "faults"] == []

    broken_by_slot: list[set[tuple[str, str]]] = [set() for _ in range(SLOT_COUNT)]
    for fault, planned in zip(faults, simulated.history.plan["faults"], strict=True):
        first, count = round(fault["at_s"] / SLOT_S), round(fault["for_s"] / SLOT_S)
        for slot in range(first, first + count + (fault["kind"] == "cut")):  # a boot takes part of a slot
            broken_by_slot[slot] |= broken_links(fault, planned, boards)
    run = Run(simulated.history)
    for needs in PROGRESS_NEEDS:
        timeline, is_due = QuorumTimeline(run, needs), False
        for first in range(SLOT_COUNT):
            for count in (1, WINDOW_SLOTS)[: 1 + (first + WINDOW_SLOTS <= SLOT_COUNT)]:
                expected = brute_force_members(boards, set().union(*broken_by_slot[first : first + count]), needs)
                span_ns = (run.zero_ns + int(slot * SLOT_S * 1e9) for slot in (first + 0.15, first + count - 0.4))
                assert timeline.members(*span_ns) == expected, (needs, first, count)
                is_due |= count == WINDOW_SLOTS and bool(expected)
        check = check_without_progress(simulated.history, needs, (WINDOW_SLOTS - 0.15) * SLOT_S)
        assert (check.verdict is Verdict.INVALID) == is_due, (needs, check.detail)


# Real stalls: these voters wait a minute for a proposer that is out of reach.

PATIENT = "[timing]\npropose_timeout_ms = 60000\nnotice_absence = 0\n[checks]\nprogress_within_s = 4.0\n"
SPAN = {"at_s": 1.0, "for_s": 7.0}


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "faults",
    [
        [{"kind": "split", "groups": [["b1", "b2", "b3"], ["b4", "b5"]]}],
        [{"kind": "one_way", "from": ["b4", "b5"], "to": ["b1", "b2", "b3"]}],
        [{"kind": "cut", "select": ["b4"]}, {"kind": "cut", "select": ["b5"], "at_s": 2.0, "for_s": 6.0}],
        [{"kind": "isolate", "select": ["b4"]}, {"kind": "pause", "select": ["b5"]}],
    ],
    ids=["split", "one-way", "two-cuts", "pause"],
)
@pytest.mark.rest
def test_stall_of_three_connected_voters_is_invalid(faults: list[dict]) -> None:
    faults = [SPAN | fault for fault in faults]
    stalled = run_on_sim(parse_campaign_text(campaign_text(5, 8.0, faults, PATIENT, 10.0)))
    check = find_check(stalled, "majority")
    assert check["verdict"] == "invalid" and "although b1, b2, b3 were up" in check["detail"]
    sound = run_on_sim(parse_campaign_text(campaign_text(5, 8.0, faults, PATIENT.replace("60000", "400"), 10.0)))
    check = find_check(sound, "majority")
    assert (check["verdict"], check["tested"]) == ("valid", True)


@pytest.mark.rest
def test_stall_without_a_quorum_is_reported_with_its_length() -> None:
    faults = [SPAN | {"kind": "split", "groups": [["b1", "b2"], ["b3", "b4"]]}]
    simulated = run_on_sim(parse_campaign_text(campaign_text(4, 10.0, faults, rate=40.0)))
    check = find_check(simulated, "majority")
    assert (check["verdict"], check["tested"]) == ("valid", False)
    decided_ns = sorted(event.received_ns for event in simulated.history.events if event.kind == "decided")
    gap_s = max(later - earlier for earlier, later in pairwise(decided_ns)) / 1e9
    stall_s = check["metrics"]["longest_stall_s"]
    assert 7.0 - 0.2 < stall_s == pytest.approx(gap_s, abs=0.3), "clients notice a little later"
    assert stall_s == pytest.approx(measure_run(simulated.history).overall["outage"]["log"]["ms"] / 1000, abs=0.001)
    assert check["detail"].endswith("a quorum stays connected"), "what was not tested has no figure"


def test_reads_hide_no_downtime_of_an_own_protocol(tmp_path: Path) -> None:
    """Boards answer `get` by themselves, and `put` only once all boards have answered."""
    source = ROLL_CALL.format(needed=5, about={"progress_needs": "all"}).replace('((200, "roll_call"),)', "()")
    source = source.replace("operations = (200,)", "operations = (schema.PUT, schema.GET)").replace(
        "        self.counts[client, request] = 1",
        "        if operation == schema.GET:\n            return self.node.reply(client, request, schema.OK, None, 0)\n"
        "        self.counts[client, request] = 1",
    )
    (tmp_path / "roll_call.py").write_text(source)
    text = campaign_text(5, 8.0, [SPAN | SPLIT], "mix = { put = 1, get = 9 }", 40.0)
    (tmp_path / "campaign.toml").write_text(text.replace("['vote']", "['roll_call.py']"))
    simulated = run_on_sim(tmp_path / "campaign.toml")
    downtime_ms = measure_run(simulated.history).overall["outage"]["log"]["ms"]
    assert downtime_ms > 6000
    assert find_check(simulated, "majority")["metrics"]["longest_stall_s"] == pytest.approx(
        downtime_ms / 1000, abs=0.001
    )


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("shape", ["ring", "bridge", "star", "chain"])
@pytest.mark.rest
def test_firmware_keeps_its_promise_in_each_shape(shape: str) -> None:
    faults = [{"kind": "split", "shape": shape, "at_s": 3.0, "for_s": 6.0}]
    simulated = run_on_sim(
        parse_campaign_text(campaign_text(5, 9.0, faults, "[checks]\nprogress_within_s = 4.0", 25.0))
    )
    check = find_check(simulated, "majority")
    assert (simulated.verdict, check["tested"], check["metrics"]["progress_needs"]) == ("valid", True, "hub")
    zero_ns = simulated.history.manifest["began_ns"]
    done_s = [(entry.finished_ns - zero_ns) / 1e9 for entry in simulated.history.operations if entry.height]
    before, during = sum(at_s < 3 for at_s in done_s) / 3, sum(3 <= at_s < 9 for at_s in done_s) / 6
    assert during >= before / 2 > 0


@pytest.mark.rest
@pytest.mark.parametrize(("changed_s", "expected"), [(0.8, {"b1"}), (3.0, set())])
def test_weight_counts_only_if_its_owner_can_know_of_it(changed_s: float, expected: set[str]) -> None:
    faults = [{"kind": "split", "groups": [["b1"], ["b2", "b3"]], "at_s": 1.0, "for_s": 4.0}]
    run = Run(run_on_sim(parse_campaign_text(campaign_text(3, 5.0, faults, rate=20.0))).history)
    first_height = run.highest(run.zero_ns + int(changed_s * 1e9))
    run.weights_at = lambda height: {"b1": 9 if height >= first_height else 1, "b2": 1, "b3": 1}
    assert QuorumTimeline(run, "hub").members(run.zero_ns + 4 * 10**9, run.zero_ns + 45 * 10**8) == expected


# Users' protocols are judged by their clients' operations.

ROLL_CALL = """
from . import schema

MESSAGES = ((200, "call", "client:u request:u"), (201, "here", "client:u request:u"))
OPERATIONS = ((200, "roll_call"),)
ABOUT = {about}


class RollCall:
    kinds = (200, 201)
    operations = (200,)

    def __init__(self, node, stored):
        self.node = node
        self.counts = {{}}

    def on_command(self, client, request, operation, key, value, expected):
        self.counts[client, request] = 1
        self.node.send(schema.VOTERS, 200, (client, request))

    def on_message(self, source, kind, fields):
        key = tuple(fields)
        if kind == 200:
            self.node.send(source, 201, key)
        elif key in self.counts:
            self.counts[key] += 1
            if self.counts[key] == {needed}:
                self.node.reply(key[0], key[1], schema.OK, None, 0)

    def on_tick(self):
        pass

    def digest(self):
        return bytes(8)


PROTOCOL = RollCall
"""
SPLIT = {"kind": "split", "groups": [["b1", "b2", "b3", "b4"], ["b5"]]}
RING = {"kind": "split", "shape": "ring"}


def judge_roll_call(folder: Path, needed: int, about: dict, fault: dict, limits: str = "") -> dict:
    (folder / "roll_call.py").write_text(ROLL_CALL.format(needed=needed, about=about))
    tables = f"mix = {{ roll_call = 1 }}\n[checks]\nprogress_within_s = 4.0\n{limits}"
    text = campaign_text(5, 8.0, [SPAN | fault], tables, 10.0).replace("['vote']", "['roll_call.py']")
    (folder / "campaign.toml").write_text(text)
    return find_check(run_on_sim(folder / "campaign.toml"), "majority")


@pytest.mark.parametrize(
    ("needed", "about", "fault", "limits", "expected"),
    [
        (3, {}, SPLIT, "", ("valid", True)),
        (5, {}, SPLIT, "", ("invalid", True)),
        (5, {"progress_needs": "all"}, SPLIT, "", ("valid", False)),
        (5, {}, SPLIT, "progress_needs = 'all'", ("valid", False)),
        (4, {}, RING, "", ("valid", False)),
        (4, {"progress_needs": "hub"}, RING, "", ("invalid", True)),
        (3, {"progress_needs": "hub"}, RING, "", ("valid", True)),
    ],
)
def test_own_protocol_is_held_to_its_promise(tmp_path, needed, about, fault, limits, expected) -> None:
    check = judge_roll_call(tmp_path, needed, about, fault, limits)
    assert (check["verdict"], check["tested"]) == expected
    assert ("no operation succeeded for" in check["detail"]) == (expected[0] == "invalid")
    assert (check["metrics"]["longest_stall_s"] > 1) == (needed > 3)


def test_unknown_promise_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="progress_needs: 'most'; allowed: hub, majority, all"):
        judge_roll_call(tmp_path, 3, {"progress_needs": "most"}, RING)
