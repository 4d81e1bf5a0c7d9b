"""Takes faults of links out of a campaign of steps. Pure."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace

from ..config.campaign.file import Campaign
from ..config.campaign.led_steps import Step
from ..execution.steps.leader import NS_PER_MS, Leader


def list_faulty_links(campaign: Campaign) -> list[str]:
    return sorted({link for step in campaign.steps for link in step.faulty_links})


def keep_faulty_links(campaign: Campaign, is_kept: Callable[[Step, str], bool]) -> Campaign:
    """Heals a link in each step for which `is_kept` is false. One that is then never faulty loses its limits."""
    steps = []
    for step in campaign.steps:
        links = tuple(link for link in step.faulty_links if is_kept(step, link))
        steps.append(step if links == step.faulty_links else replace(step, faulty_links=links))
    campaign = replace(campaign, steps=tuple(steps))
    if campaign.leading is None:
        return campaign
    names = set(list_faulty_links(campaign))
    limits = tuple(link for link in campaign.leading.link if link.name in names)
    return replace(campaign, leading=replace(campaign.leading, link=limits))


def keep_what_has_acted(campaign: Campaign, leader: Leader) -> Campaign:
    """Heals the links in those steps in which they have not lost or delayed anything for this leader."""
    usual_ns = campaign.leading.arrive_within_ms * NS_PER_MS if campaign.leading else math.inf
    links_by_label = defaultdict(set)
    for letter in leader.post.letters:
        if (
            letter.delivered_ns is None
            or letter.delivered_ns - letter.sent_ns > usual_ns
            or letter.has_come_out_of_order
        ):
            links_by_label[letter.sent_in].add(letter.link)
    return keep_faulty_links(campaign, lambda step, link: link in links_by_label[step.label])


def limit_losses_to_steps(campaign: Campaign) -> Campaign:
    """No link can lose messages for longer than all the steps take, so its limit need not say more."""
    if campaign.leading is None:
        return campaign
    length_ms = math.floor(sum(step.wait_ms or 0.0 for step in campaign.steps)) + 1
    limits = (replace(link, lost_for_ms=min(link.lost_for_ms, length_ms)) for link in campaign.leading.link)
    return replace(campaign, leading=replace(campaign.leading, link=tuple(limits)))
