"""Holds a violation's proof to its sentence, as a reader would who has nothing but the proof.

It shares no code with the checks. Each pattern of a sentence has a rule here; a sentence without one fails.
"""

from __future__ import annotations

import re

RULES = []


def rule(pattern):
    def register(function):
        RULES.append((re.compile(pattern), function))
        return function

    return register


def require_proof(first) -> None:
    """first: the earliest finding of `voting`, `promises` or `durability`, as in verdict.json."""
    for pattern, function in RULES:
        if match := pattern.match(first["detail"]):
            parts = [int(part) if part and part.isdigit() and len(part) < 16 else part for part in match.groups()]
            assert function(first["proof"], *(None if part == "nothing" else part for part in parts)), first
            return
    raise AssertionError(f"no rule for this sentence: {first['detail']}")


def find(proof, **fields):
    return [entry for entry in proof if all(entry.get(name, "") == value for name, value in fields.items())]


def is_before(earlier, later):
    return earlier["at_s"] < later["at_s"] or (earlier["boot"], earlier["sequence"]) < (
        later["boot"],
        later["sequence"],
    )


def has_pair(firsts, seconds):
    return any(is_before(first, second) for first in firsts for second in seconds)


def shows_minority(proof, kind, height, round, value_id, names, weight, total):
    """Exactly the named boards cast the vote, or may have. value_id: None counts any vote."""
    votes = find(proof, step=kind, height=height, round=round)
    voters = {vote["board"] for vote in votes if value_id in (None, vote["value_id"])}
    voters |= {entry["board"] for entry in proof if entry.get("note", "").startswith(f"may have {kind}")}
    return voters == set(names.split(", ")) - {"0 boards"} and 2 * weight <= total


PLACE = r"height (\d+), round (\d+)"
MINORITY = r"only (.+) \(weight (\d+) of (\d+)\)"


@rule(rf"(\w+) decided {PLACE} with weight (\d+) of (\d+), which is no majority")
def _light_decision(proof, board, height, round, weight, total):
    decisions = find(proof, board=board, step="decided", height=height, round=round, weight=weight)
    return decisions == proof and 2 * weight <= total


@rule(rf"(\w+) decided {PLACE}, and {MINORITY} can have precommitted it")
def _early_decision(proof, board, height, round, *minority):
    (decision,) = find(proof, board=board, step="decided", height=height, round=round)
    return shows_minority(proof, "precommitted", height, round, decision["value_id"], *minority)


@rule(rf"(\w+) precommitted (\w+) at {PLACE}, when {MINORITY} can have prevoted")
def _early_precommit(proof, board, value_id, height, round, *minority):
    precommits = find(proof, board=board, step="precommitted", height=height, round=round, value_id=value_id)
    return precommits and shows_minority(proof, "prevoted", height, round, value_id, *minority)


@rule(rf"(\w+) proposed (\w+) at {PLACE}, for a majority of round (\d+), where {MINORITY} can have prevoted it")
def _unfounded_proposal(proof, board, value_id, height, round, valid_round, *minority):
    proposals = find(proof, board=board, step="proposed", round=round, value_id=value_id, valid_round=valid_round)
    return proposals and shows_minority(proof, "prevoted", height, valid_round, value_id, *minority)


@rule(rf"(\w+) (?:entered|\w+ at) {PLACE}, when {MINORITY} can have precommitted in round")
def _early_round(proof, board, height, round, *minority):
    steps = find(proof, board=board, height=height, round=round)
    return steps and shows_minority(proof, "precommitted", height, round - 1, None, *minority)


@rule(rf"(\w+) proposed (\w+) at {PLACE} as the value of round 0, where no board can have precommitted it")
def _unfounded_first_value(proof, board, value_id, height, round):
    proposals = find(proof, board=board, step="proposed", height=height, round=round, value_id=value_id, valid_round=0)
    return proposals and not find(proof, step="precommitted", round=0, value_id=value_id)


@rule(rf"(\w+) (prevoted|precommitted) (\w+) at {PLACE}, which no board had proposed there")
def _unproposed_value(proof, board, kind, value_id, height, round):
    votes = find(proof, board=board, step=kind, height=height, round=round, value_id=value_id)
    return votes and not find(proof, step="proposed", value_id=value_id)


@rule(r"(\w+) (\w+) (\w+) at height (\d+), round 0, which also had (\w+)")
def _second_first_value(proof, board, kind, value_id, height, first_id):
    seconds = find(proof, board=board, step=kind, height=height, round=0, value_id=value_id)
    return value_id != first_id and seconds and find(proof, height=height, round=0, value_id=first_id)


@rule(r"(\w+) adopted (\w+) at height (\d+), which no board had decided")
def _undecided_value(proof, board, value_id, height):
    adoptions = find(proof, board=board, height=height, value_id=value_id, caught_up=True)
    return adoptions and not find(proof, value_id=value_id, caught_up=False)


@rule(rf"{PLACE} was the turn of (.+)")
def _two_proposers(proof, height, round, names):
    return len(find(proof, height=height, round=round)) == len(names.split(" and ")) > 1


@rule(rf"(\w+) (\w+) twice at {PLACE}: (\w+) at boot (\d+), (\w+) at boot (\d+)")
def _second_vote(proof, board, kind, height, round, first_id, first_boot, second_id, second_boot):
    firsts = find(proof, board=board, boot=first_boot, step=kind, height=height, round=round, value_id=first_id)
    firsts += find(proof, board=board, boot=first_boot, step="boot", next_height=height, **{kind: first_id})
    seconds = find(proof, board=board, boot=second_boot, step=kind, height=height, round=round, value_id=second_id)
    return first_id != second_id and has_pair(firsts, seconds)


@rule(r"(\w+) was locked on (\w+) at height (\d+) since round (\d+), and prevoted (\w+) in round (\d+) without")
def _broken_lock(proof, board, locked_id, height, lock_round, value_id, round):
    locks = find(proof, board=board, step="precommitted", height=height, round=lock_round, value_id=locked_id)
    prevotes = find(proof, board=board, step="prevoted", height=height, round=round, value_id=value_id)
    return has_pair(locks, [prevote for prevote in prevotes if prevote["valid_round"] < lock_round])


@rule(rf"(\w+) (\w+) at {PLACE}, and had gone on to round (\d+)")
def _earlier_round(proof, board, kind, height, round, later_round):
    return has_pair(find(proof, board=board, round=later_round), find(proof, step=kind, height=height, round=round))


@rule(rf"(\w+) precommitted at {PLACE}, and had not prevoted there")
def _missing_prevote(proof, board, height, round):
    return find(proof, board=board, step="precommitted", height=height, round=round) == proof


@rule(rf"(\w+) (\w+) at {PLACE}, and must not vote there: it (?:has not been admitted|is admitted from (\d+) on)")
def _vote_without_right(proof, board, kind, height, round, from_height):
    is_early = from_height is None or (height < from_height and find(proof, step="admitted", height=from_height))
    votes = find(proof, board=board, step=kind, height=height, round=round)
    return is_early and has_pair(find(proof, board=board, step="boot", may_vote=False), votes)


@rule(r"(\w+) was admitted at boot (\d+), and at boot (\d+) it says that it may not vote")
def _forgotten_admission(proof, board, first_boot, boot):
    return has_pair(find(proof, step="admitted", boot=first_boot), find(proof, board=board, boot=boot, may_vote=False))


@rule(r"(\w+) has no valid journal at boot (\d+) and says that it may vote")
def _right_without_journal(proof, board, boot):
    return any(entry["journal"] for entry in find(proof, board=board, boot=boot, may_vote=True))


@rule(r"(\w+) lost its journal at boot (\d+), was never admitted again, and says at boot (\d+) that it may vote")
def _right_without_admission(proof, board, first_boot, boot):
    return has_pair(find(proof, board=board, boot=first_boot), find(proof, board=board, boot=boot, may_vote=True))


@rule(r"(\w+) relied at boot (\d+) on an old admission, .* at height (\d+)")
def _old_admission(proof, board, boot, height):
    (decision,), (cut,) = find(proof, step="decided", height=height), find(proof, stage="proven")
    (admission,) = find(proof, board=board, boot=boot, step="admitted", height=height + 1)
    return board in cut["boards"] and decision["at_s"] < cut["at_s"] < admission["at_s"]


@rule(rf"(\w+) forgot its (\w+) of {PLACE} over a reboot: boot (\d+)")
def _forgotten_vote(proof, board, name, height, round, boot):
    kind, field = {"prevote": ("prevoted", "prevote_round"), "precommit": ("precommitted", "precommit_round")}.get(
        name, ("precommitted", "locked_round")
    )
    votes = find(proof, board=board, step=kind, height=height, round=round)
    votes += find(proof, board=board, step="boot", next_height=height, **{field: round})
    boots = [entry for entry in find(proof, step="boot", boot=boot, next_height=height) if entry[field] <= round]
    return has_pair(votes, boots)


def reached_height(entry):
    """The first height that the board had not decided, to go by this event."""
    return entry.get("next_height") or entry.get("next") or entry["height"] + (entry["step"] == "decided")


@rule(r"(\w+) forgot height (\d+): boot (\d+) starts from height (\d+)")
def _forgotten_height(proof, board, height, boot, next_height):
    earlier, later = find(proof, board=board)
    return next_height <= height < reached_height(earlier) and (later["boot"], later["next_height"]) == (
        boot,
        next_height,
    )


@rule(r"(\w+) (\w+) at height (\d+), which it had decided before")
def _repeated_height(proof, board, kind, height):
    earlier, later = find(proof, board=board)
    return reached_height(earlier) > height == later["height"] and later["step"] == kind and is_before(earlier, later)


@rule(r"(\w+) had answered a \w+ at height (\d+), and boot (\d+) starts from height (\d+)")
def _forgotten_answer(proof, board, height, boot, next_height):
    (answer,), (start,) = find(proof, board=board, height=height), find(proof, boot=boot, next_height=next_height)
    return answer["finished_s"] < start["at_s"] and next_height <= height


@rule(r"(\w+) went back to incarnation (\d+) at boot (\d+)")
def _forgotten_incarnation(proof, board, incarnation, boot):
    earlier, later = find(proof, board=board)
    return earlier["incarnation"] > later["incarnation"] == incarnation and later["boot"] == boot


@rule(r"(\w+) forgot its own gossip update (\d+): boot (\d+) starts from (\d+)")
def _forgotten_update(proof, board, number, boot, first_number):
    earlier, later = find(proof, board=board)
    return earlier.get("number", earlier.get("gossip_number")) == number > later["gossip_number"] == first_number


@rule(r"(\w+) gave the number (\d+) to two updates of its own")
def _repeated_number(proof, board, number):
    earlier, later = find(proof, board=board)
    return earlier.get("number", earlier.get("gossip_number")) >= later["number"] == number


@rule(r"the clock of (\w+) ran backwards at boot (\d+), event (\d+)")
def _clock(proof, board, boot, sequence):
    earlier, later = (int(entry["note"].split()[-1]) for entry in find(proof, board=board))
    return earlier > later and find(proof, boot=boot, sequence=sequence)


@rule(r"(\w+) found (no|an invalid|a) journal.* at boot (\d+), and no fault explains that")
def _lost_journal(proof, board, condition, boot):
    (start,) = find(proof, board=board, boot=boot)
    return boot >= 2**28 if condition == "a" else start["journal"] == {"no": 1, "an invalid": 2}[condition]


@rule(r"(\w+) accepted a corrupt journal as valid at boot (\d+): the bits that (\w+) flipped")
def _unnoticed_rot(proof, board, boot, fault):
    (rot,), (start,) = find(proof, fault=fault), find(proof, board=board, boot=boot, journal=0)
    return board in rot["boards"] and rot["at_s"] <= start["at_s"]


@rule(r"an acknowledged write of '(.*)' at (\w+) is not on (\w+) at the end")
def _lost_update(proof, key, writer, board):
    (end,) = (entry for entry in find(proof, board=board) if "step" not in entry)
    write, *kept = find(proof, key=key)
    is_older = all(entry["stamp"] <= write["stamp"] and f"stamp {entry['stamp']}" in end["note"] for entry in kept)
    return is_older and write["at_s"] < end["at_s"] and bool(kept) != ("no value" in end["note"])


@rule(r"(\w+) did not get the write of '(.*)' at (\w+) in time")
def _late_update(proof, board, key, writer):
    (deadline,), (write, *kept) = find(proof, evidence_type="deadline"), find(proof, key=key)
    is_older = all(entry["board"] == board and entry["stamp"] <= write["stamp"] for entry in kept)
    return is_older and write["board"] == writer and write["at_s"] + deadline["limit_s"] <= deadline["at_s"]


@rule(r"(\w+) answered read of '(.*)' with '(.*)', although it had stored the newer value '(.*)'")
def _stale_read(proof, board, key, answer, value):
    (stored,), (read,) = (
        find(proof, board=board, key=key, value=value),
        find(proof, board=board, key=key, result=answer),
    )
    return answer != value and stored["at_s"] < read["invoked_s"]


@rule(r"(\w+) acknowledged a (\w+) of '(.*)', and no board ever had it")
def _unreported_write(proof, board, operation, key):
    return find(proof, board=board, operation=operation, key=key, outcome="ok") and not find(proof, step="written")


@rule(r"an acknowledged (\w+) of key '(.*)' at height (\d+) vanished")
def _vanished_write(proof, operation, key, height):
    (write,), ends = find(proof, operation=operation, key=key, outcome="ok"), [one for one in proof if "step" in one]
    return write and ends and all(reached_height(end) <= height for end in ends)


@rule(r"an acknowledged (\w+) of key '(.*)' is not among the commands that (\w+) applied at height (\d+)")
def _unapplied_write(proof, operation, key, board, height):
    (write,), applied = find(proof, key=key, outcome="ok"), find(proof, board=board, step="applied", height=height)
    return applied and not find(applied, client=write["client"], request=write["request"])
