"""Raft's five properties (figure 3 of the paper), for the entries that a board has not yet put into a snapshot."""

from contextlib import suppress

from brownout import LeftOutError

leader_by_term = {}
entry_by_place = {}  # (index, term) -> the entry
committed_by_index = {}  # index -> (the entry, a term by which it was committed)


def always(boards, before):
    for name, board in boards.items():
        with suppress(LeftOutError):  # a log that is too large for a board's report is left to `check`
            if board != before[name]:
                entries = dict(enumerate(board["log"], board["base"] + 1))
                check_entries(name, board, entries)
                if board["leads"]:
                    check_leader(name, board, before[name], entries)


def check_entries(name, board, entries):
    for index, entry in entries.items():
        first = entry_by_place.setdefault((index, entry[0]), entry)
        assert entry == first, f"{name} has another entry of term {entry[0]} at index {index} (Log Matching)"
        if index <= board["committed"]:
            first, _term = committed_by_index.setdefault(index, (entry, board["term"]))
            assert entry == first, f"{name} applied a different entry at index {index} (State Machine Safety)"


def check_leader(name, board, old, entries):
    term = board["term"]
    first = leader_by_term.setdefault(term, name)
    assert first == name, f"{name} and {first} both led in term {term} (Election Safety)"
    if old["leads"] and old["term"] == term:
        for index, entry in enumerate(old["log"], old["base"] + 1):
            is_kept = index <= board["base"] or entries.get(index) == entry
            assert is_kept, f"{name} changed its log while it led (Leader Append-Only)"
        return
    for index, (entry, committed_term) in committed_by_index.items():
        has_entry = index <= board["base"] or entries.get(index) == entry
        assert has_entry or term <= committed_term, f"{name} leads without entry {index} (Leader Completeness)"
