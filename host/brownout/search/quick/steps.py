"""Writes a run of a lean cluster as a campaign of steps, which the ordinary simulator can replay and shrink."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.ineffective import list_unread_settings
from ...config.campaign.led_steps import MAX_WAIT_MS, RESET, Leading, LinkLimits, Step
from ...execution.steps.injector import FAULT_DELAY_S
from ...execution.steps.post import Letter, Post
from ...protocols.hooks import START_KEY
from ...shrinking.endings import ENDING_S, MARGIN_S, list_workloads
from ..assumptions import list_excluded_kinds
from .clients import Request
from .cluster import Input, LeanCluster, SuspicionError, UnrepeatableError
from .cluster import Letter as LeanLetter
from .endings import Suspect

SLACK_MS = 1e-6  # a wait fires only the ticks that are due before its end
TRANSIT_MS = 1  # of a message that the shrinker leaves to arrive by itself


@dataclass
class StepWriter:
    """Replays a trail, and names each of its inputs.

    sent: for each step, the messages that it has made boards send. Their times are in milliseconds.
    """

    cluster: LeanCluster
    post: Post
    steps: list[Step] = field(default_factory=list)
    sent: list[list[Letter]] = field(default_factory=list)
    letters: dict[tuple[int, bytes], Letter] = field(default_factory=dict)

    def add(self, step: Step) -> None:
        if step.wait_ms is not None and self.steps and (earlier_ms := self.steps[-1].wait_ms) is not None:
            self.steps[-1] = Step(wait_ms=round(earlier_ms + step.wait_ms, 6))
        else:
            self.steps.append(step)
            self.sent.append([])
        while self.cluster.queue:
            sender, receiver, _kind, data, sent_ms = self.cluster.queue.popleft()
            (self.letters[receiver, data],) = self.post.add(f"b{sender}", receiver, data, 0, sent_ms)
            self.sent[-1].append(self.letters[receiver, data])

    def take(self, entry: Input) -> None:
        cluster, began_ms = self.cluster, self.cluster.now_ms
        operation_count = len(cluster.clients.operations)
        if isinstance(entry, Request):  # it has to begin after what has been answered, and not with it
            self.add(Step(wait_ms=SLACK_MS))
        with suppress(SuspicionError):  # only the last input can raise it
            cluster.replay([entry])
        if entry is None:
            self.add(Step(wait_ms=cluster.now_ms - began_ms + SLACK_MS))
        elif isinstance(entry, int):
            self.add(Step(board=f"b{entry}", power=RESET))
            self.connect(entry)
        elif isinstance(entry, Request):
            board, client, _number, name, key, value, expected = entry
            step = Step(board=f"b{board}", request=name, key=key, value=value, expected=expected, client=client)
            is_repeat = len(cluster.clients.operations) == operation_count
            self.add(replace(step, again=is_repeat, older=cluster.clients.count_newer_twins(entry)))
        else:
            letter = self.find_letter(entry)
            step = replace(self.post.name(letter, -1), sent_in=None, content=None)
            self.post.note_delivery(letter, cluster.now_ms)
            self.add(step)

    def find_letter(self, sent: LeanLetter) -> Letter:
        _sender, receiver, _kind, data, _sent_ms = sent
        if (receiver, data) not in self.letters:
            raise UnrepeatableError
        return self.letters[receiver, data]

    def connect(self, board: int) -> None:
        if self.cluster.nodes[board].listeners:
            self.add(Step(board=f"b{board}", connects=True))

    def iter_with_faulty_links(self, under_way: Sequence[Letter]) -> Iterator[Step]:
        """A link is faulty from a message that did not arrive at once and in order, until one that did."""
        faulty_links: set[str] = set()
        for step, letters in zip(self.steps, self.sent, strict=True):
            faulty_links -= {letter.link for letter in letters}
            faulty_links |= {one.link for one in letters if one not in under_way and not _was_prompt(one)}
            yield replace(step, faulty_links=tuple(sorted(faulty_links)))

    def measure_leading(self, *, may_lose: bool) -> Leading:
        """Boards may leave the steps. A faulty link then loses what no step names, or else only delays it."""
        lost_for_ms = MAX_WAIT_MS if may_lose else 0
        limits: dict[str, LinkLimits] = {}
        for letter in self.post.letters:
            if letter.delivered_ns is not None and not _was_prompt(letter):
                known = limits.get(letter.link) or LinkLimits(letter.link, lost_for_ms, TRANSIT_MS)
                delay_ms = max(known.arrive_within_ms or 0, letter.delivered_ns - letter.sent_ns + TRANSIT_MS)
                in_order = known.in_order and not letter.has_come_out_of_order
                limits[letter.link] = replace(known, arrive_within_ms=delay_ms, in_order=in_order)
        return Leading(arrive_within_ms=TRANSIT_MS, link=tuple(limits.values()))


def _was_prompt(letter: Letter) -> bool:
    return letter.delivered_ns == letter.sent_ns and not letter.has_come_out_of_order


def _count_keys(trail: Sequence[Input]) -> int:
    """So many numbered keys cover those of its requests. The final reads ask for that many."""
    numbers = (re.fullmatch(r"k(\d+)", entry.key) for entry in trail if isinstance(entry, Request))
    return max((int(number[1]) + 1 for number in numbers if number), default=0)


def write_campaign(cluster: LeanCluster, suspect: Suspect) -> Campaign:
    """The campaign that takes the trail, and then lets the boards run freely. This uses up the cluster's state."""
    setting, campaign = cluster.setting, cluster.setting.campaign
    # A campaign with steps has to ask for what is otherwise the default.
    unread_names = list_unread_settings(replace(campaign, timing={"notice_absence": 1}))
    timing = {"seed": setting.seed, "catch_up_early": 1} | ({} if unread_names else {"notice_absence": 1})
    timing |= campaign.timing
    writer, cluster.on_step = StepWriter(cluster, Post(setting.plan)), None
    try:
        cluster.begin(setting)
    except SuspicionError:  # the boards do not even start
        return replace(campaign, timing=timing)
    for board in cluster.boards:
        writer.connect(board)
        if START_KEY in setting.configs[0].options:
            writer.add(Step(board=f"b{board}", starts=True))
    for entry in suspect.trail:
        writer.take(entry)
    under_way = [writer.find_letter(letter) for letter in suspect.under_way]

    limit_s = campaign.checks.progress_within_s if suspect.has_load else campaign.checks.converge_within_s
    is_split = len(suspect.groups) > 1
    duration_s = round(FAULT_DELAY_S + limit_s + MARGIN_S, 1) if is_split or suspect.has_load else ENDING_S
    groups = tuple(tuple(f"b{board}" for board in sorted(group)) for group in suspect.groups)
    load = replace(campaign.workload, keys=max(campaign.workload.keys, _count_keys(suspect.trail)))
    return replace(
        campaign,
        steps=tuple(writer.iter_with_faulty_links(under_way)) or (Step(wait_ms=0.0),),
        leading=writer.measure_leading(may_lose=not {"drop", "split"} <= list_excluded_kinds(campaign)),
        duration_s=duration_s,
        faults=(FaultSpec("search", "split", 0.0, duration_s, groups=groups),) if is_split else (),
        workload=list_workloads(load, avoids_writes=not suspect.has_load)[0],
        timing=timing,
        checks=replace(campaign.checks, allow_idle_faults=True),  # mended code may leave the steps
    )
