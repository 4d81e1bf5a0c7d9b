"""Checks Raft's guarantees (figure 3 of the paper): one vote and one leader per term, and one entry at each index.

Linearizability needs no code here: Brownout checks it for any protocol that serves put, get and cas.
"""

from brownout import Findings, step


def check(run):
    findings = Findings("raft")
    leaders, votes, entries = {}, {}, {}
    for event in run.of("raft_stood", "raft_voted"):  # a candidate votes for itself
        term, board = event.fields["term"], event.fields["board"]
        first = votes.setdefault((event.board, term), event)
        if first.fields["board"] != board:
            findings.wrong(f"{event.board} voted twice in term {term}", step(first), step(event))
    for event in run.of("raft_led"):
        first = leaders.setdefault(event.fields["term"], event)
        if first.board != event.board:
            detail = f"{first.board} and {event.board} both led in term {event.fields['term']}"
            findings.wrong(detail, step(first), step(event))
    for event in run.of("raft_applied"):
        index = event.fields["index"]
        first = entries.setdefault(index, event)
        if first.fields != event.fields:
            detail = f"two different entries were applied at index {index}: by {first.board}, later by {event.board}"
            findings.wrong(detail, step(first), step(event))
    if not entries:
        findings.open("no entry was applied")
    return findings.check(f"{len(leaders)} terms with a leader, {len(entries)} entries, the same on all boards")
