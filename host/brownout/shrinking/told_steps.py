"""Makes and joins the lines of a story, once they have their words. Pure."""

from __future__ import annotations

from typing import Literal

from ..history.causes import ToldStep
from .hidden_steps import IGNORED

SAME_TIME_S = 0.0005  # the story shows whole milliseconds


def make_plain_step(boards: list[str], at_s: float, label: str, action: str) -> ToldStep:
    return ToldStep(
        boards=boards, at_s=at_s, label=label, action=action, effects="", sources=[], sent_s=None, is_fault=False
    )


def join_alike(steps: list[ToldStep]) -> list[ToldStep]:
    """Makes one step of a message that several boards get at one time, or that one board gets from several."""
    joined = steps[:1]
    for step in steps[1:]:
        last = joined[-1]
        if step["action"] != last["action"] or step["at_s"] - last["at_s"] >= SAME_TIME_S or "is_offence" in step:
            joined.append(step)
        elif (step["sources"], step["effects"]) == (last["sources"], last["effects"]) and _adds(last, step, "boards"):
            last["boards"] += step["boards"]
        elif IGNORED in (last["effects"], step["effects"]):  # one line would not say whose message that was
            joined.append(step)
        elif step["boards"] == last["boards"] and _adds(last, step, "sources"):
            last["sources"] += step["sources"]
            last["effects"] = "; ".join(filter(None, (last["effects"], step["effects"])))
        else:
            joined.append(step)
    return joined


def _adds(last: ToldStep, step: ToldStep, key: Literal["boards", "sources"]) -> bool:
    return not set(step[key]) <= set(last[key])
