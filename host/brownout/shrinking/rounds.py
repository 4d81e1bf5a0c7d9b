"""Words for rounds that repeat, such as heartbeats and their answers, which a story tells in one line. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence

from ..util.plurals import join_names
from ..util.value_changes import describe_value_changes
from .watch import Line, Values


def describe_rounds(lines: Sequence[Line], line_counts: Sequence[int]) -> str:
    """Such as `3 × timer 'pulse' of b1; 3 × beat from b1 to b2 and b3; 3 × ack from b2 and b3 to b1`.

    lines: each is a timer, a tick, or the arrival of a message. line_counts: for how many of those each stands.
    """
    counts_by_kind: dict[str, Counter[tuple[str, str]]] = defaultdict(Counter)
    for line, count in zip(lines, line_counts, strict=True):
        if letter := line.turn.received:
            counts_by_kind[letter.kind][letter.sender, letter.receiver] += count
        else:  # a timer is counted like a message without a receiver
            kind = f"timer {join_names([repr(name) for name in line.timers])}" if line.timers else "tick"
            counts_by_kind[kind][line.turn.board, ""] += count

    texts = []
    for kind, counts in counts_by_kind.items():
        # Senders are named together only if each of them has reached the same boards as often.
        receivers_by_sender: dict[tuple[str, int], list[str]] = defaultdict(list)
        for (sender, receiver), count in sorted(counts.items()):
            receivers_by_sender[sender, count].append(receiver)
        senders_by_receivers: dict[tuple[str, int], list[str]] = defaultdict(list)
        for (sender, count), receivers in receivers_by_sender.items():
            senders_by_receivers[join_names(receivers), count].append(sender)
        for (receiver_names, count), senders in senders_by_receivers.items():
            boards = (
                f"from {join_names(senders)} to {receiver_names}" if receiver_names else f"of {join_names(senders)}"
            )
            texts.append(f"{count} × {kind} {boards}" if count > 1 else f"{kind} {boards}")
    return "; ".join(texts)


def describe_net_changes(lines: Sequence[Line], names: Collection[str]) -> str:
    """By board, how these of its values differ after the lines from before them."""
    old_by_board: dict[str, Values] = defaultdict(dict)
    new_by_board: dict[str, Values] = defaultdict(dict)
    for line in lines:
        for name in (name for name in line.changed_names if name in names):
            old_by_board[line.turn.board].setdefault(name, line.old[name])
            new_by_board[line.turn.board][name] = line.new[name]
    changed_boards = (board for board, old in old_by_board.items() if old != new_by_board[board])
    return "; ".join(
        f"on {board}, {describe_value_changes(old_by_board[board], new_by_board[board])}" for board in changed_boards
    )
