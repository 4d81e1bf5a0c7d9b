"""Finds the parts of a campaign that need a look into a virtual board, and takes them out for other boards."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ...config.campaign.fault_spec import FaultSpec
from ...config.campaign.file import Campaign
from ...config.campaign.under_test import UnderTest
from ...config.faults.kinds import WORLD_KINDS
from ...config.faults.outage_kinds import group_into_outages, name_outage
from ...config.faults.planned import PlannedFault
from ...contracts import Support

SKIP_ADVICE = "To run only the checks that do not need it: --set under_test.skip_virtual=true"


def explain_virtual_fault(fault: FaultSpec | PlannedFault) -> str:
    """Why only virtual MicroPython boards can have this fault. It is empty if others can."""
    if fault.parameters.get("way") == "no internet":
        return (
            'only on virtual MicroPython boards can name lookups and NTP fail; remove the faults with way = "no'
            ' internet", or use --rig virtual'
        )
    if "channel" in fault.parameters:
        return "only the router of virtual MicroPython boards can change its `channel`; use --rig virtual"
    if fault.kind in WORLD_KINDS:
        return f"`{fault.kind}` needs virtual MicroPython boards; remove that fault, or use --rig virtual"
    if fault.kind == "duplicate":
        return "only virtual MicroPython boards can get datagrams twice; remove `duplicate`, or use --rig virtual"
    if fault.kind == "jump":
        return "only the clocks of virtual MicroPython boards can be set; remove `jump`, or use --rig virtual"
    return ""


def _suggest_signs(name: str) -> str:
    pattern = rf"^{re.escape(name)}" + ("" if name in ("leads", "follows") else " (?P<value>.+)")
    return f"print it, and use `line = '{pattern}'`; or publish it, and use `topic = \"{{board}}/{name}\"`"


def explain_virtual_keys(under_test: UnderTest) -> dict[str, str]:
    """Each such key of [under_test], with a sentence that says what could take its place."""
    reasons = {}
    for key, sign in under_test.state_signs.items():
        if sign.expression:
            reasons[key] = f"only virtual MicroPython boards can report an `expression`; {_suggest_signs(key)}"
    for name, value in under_test.observe.items():
        if value.needs_project:
            what = "an `expression`" if value.expression else "a `pin`"
            reasons[f"observe.{name}"] = f"only virtual MicroPython boards can report {what}; {_suggest_signs(name)}"
    if pins := [entry.pin for entry in under_test.inputs if entry.pin is not None]:
        reasons["inputs"] = (
            f'only on virtual MicroPython boards can an input drive a `pin`; let the program take `text = "press'
            f' {pins[0]}"` as a console line, or with `topic = "{{board}}/press"` as a message'
        )
    if under_test.web_answer:
        reasons["web_answer"] = "only virtual MicroPython boards have a stub for their web server; remove `web_answer`"
    if any(under_test.calls_every_s.values()):
        reasons["calls_every_s"] = "only virtual MicroPython boards can count requests; remove `calls_every_s`"
    return reasons


def without_virtual_keys(campaign: Campaign, notes: list[str]) -> Campaign:
    """Also leaves out the user's check file, if it names a value that is then missing."""
    under_test = campaign.under_test
    assert under_test is not None
    keys = list(explain_virtual_keys(under_test))
    if not keys:
        return campaign
    unset_signs: dict[str, Any] = dict.fromkeys(key for key in keys if key in under_test.state_signs)
    under_test = replace(
        under_test,
        **unset_signs,
        observe={name: value for name, value in under_test.observe.items() if not value.needs_project},
        inputs=tuple(entry for entry in under_test.inputs if entry.pin is None),
        web_answer="",
        calls_every_s={},
    )
    parts = ["the inputs with a pin" if key == "inputs" else key for key in keys]
    source = campaign.sources.get(campaign.checker or "", "")
    is_named = any(re.search(rf"""["'.]{re.escape(key.removeprefix("observe."))}\b""", source) for key in keys)
    if under_test.has_rules and (is_named or not under_test.is_observed):
        parts.append(f"the rules in {campaign.checker}")
        sources = {name: text for name, text in campaign.sources.items() if name != campaign.checker}
        campaign, under_test = replace(campaign, checker=None, sources=sources), replace(under_test, has_rules=False)
    return _note_left_out(replace(campaign, under_test=under_test), parts, notes)


def without_virtual_outages(campaign: Campaign, support: Mapping[str, Support], notes: list[str]) -> Campaign:
    """Faults that overlap are one outage, and go together. One that the user has asked for stays, to be refused."""
    assert campaign.under_test is not None

    def is_impossible(fault: FaultSpec) -> bool:
        return bool(explain_virtual_fault(fault)) or (support[fault.kind] is Support.ABSENT and not fault.instead)

    impossible = [
        outage
        for outage in group_into_outages(campaign.faults)
        if any(map(is_impossible, outage)) and name_outage(outage) not in campaign.under_test.chosen_kinds
    ]
    faults = tuple(fault for fault in campaign.faults if not any(fault in outage for outage in impossible))
    if not impossible or not faults:
        return campaign
    return _note_left_out(replace(campaign, faults=faults), [*dict.fromkeys(map(name_outage, impossible))], notes)


def _note_left_out(campaign: Campaign, parts: list[str], notes: list[str]) -> Campaign:
    notes.append(f"without what this rig cannot do: {', '.join(parts)}")
    return replace(campaign, left_out=(*campaign.left_out, *(f"{part} (this rig cannot do it)" for part in parts)))
