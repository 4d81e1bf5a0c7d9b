"""Campaigns for the tests of the quick loop, and ways to run it."""

from __future__ import annotations

from pathlib import Path

from brownout import Campaign, read_campaign
from brownout.search.quick.search import QuickSearch
from brownout.subjects.protocols.examples import apply_text_replacements, create_example
from brownout.subjects.protocols.published_bugs import CAMPAIGN_FILE, list_published_bugs, write_protocol
from sim_runner import SIM_RIG

OWN = Path(__file__).parents[1] / "unit" / "search" / "quick" / "own"
# For desk.py: a bug, and a check of its events.
NOT_STORED = ('self.node.persist(_KEY + len(self.done), codec.pack("uuuvuv", rows[0]))', "pass")
EVENTS = "from brownout import grows\ndef check(run):\n    return grows(run, 'desk_served', 'count')\n"


def write_own(folder, name, *changes, campaign="", workload="", check="", beside=()) -> Campaign:
    """One of the protocols in OWN, with these replacements. campaign, workload: further lines of those tables."""
    folder.mkdir(exist_ok=True)
    (folder / f"{name}.py").write_text(apply_text_replacements((OWN / f"{name}.py").read_text(), list(changes)))
    (folder / "check.py").write_text(check)
    text = f'[campaign]\nname = "own"\nduration_s = 3\nprotocols = {[*beside, f"{name}.py"]}\n{campaign}\n'
    text += f"[workload]\n{workload}\n[checks]\nprogress_within_s = 3\nconverge_within_s = 3\n"
    (folder / "own.toml").write_text(text + ('file = "check.py"\n' if check else ""))
    return read_campaign(folder / "own.toml")


def write_desk(folder, model, meanings, *changes, **tables) -> Campaign:
    rows = tuple((200 + index, f"desk_{name}", {"means": name} if model else {}) for index, name in enumerate(meanings))
    changes += (("MEANINGS = ()", f"MEANINGS = {meanings}"), ("OPERATIONS = ()", f"OPERATIONS = {rows}"))
    changes += (("operations = (200, 201)", f"operations = {tuple(row[0] for row in rows)}"),)
    return write_own(folder, "desk", *changes, workload=f'model = "{model}"' if model else "", **tables)


def write_published(folder, name, *, has_invariants=False) -> Campaign:
    """name: of a published bug, or of a protocol for its sound twin."""
    bug = next(bug for bug in list_published_bugs() if name in (bug.name, bug.protocol))
    write_protocol(bug, folder, is_planted=name == bug.name, has_invariants=has_invariants)
    return read_campaign(folder / CAMPAIGN_FILE)


def write_example(folder, name, *changes) -> Campaign:
    create_example(name, folder / name)
    protocol = folder / name / f"{name}.py"
    protocol.write_text(apply_text_replacements(protocol.read_text(), list(changes)))
    return read_campaign(folder / name / f"{name}.toml")


def search_quickly(campaign, step_count, seed=1):
    return QuickSearch(campaign, SIM_RIG, seed).run(step_count)


def list_failed_checks(find) -> set[str]:
    return {check.name for check in find.simulated.found if check.verdict == "invalid"} if find.simulated else set()
