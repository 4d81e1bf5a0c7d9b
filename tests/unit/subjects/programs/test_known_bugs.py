"""Registers in three languages: sound as they ship; and each bug that the literature knows is found in few seeds."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import load_rig
from brownout.search.explore import explore_seeds
from register_nodes import write_node_campaign
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

RIG = load_rig("sim")
STORE_LINE = "    say({ store: { [key]: kept[key] } }); // persist before replying\n"
REPLY_LINE = "    source === me ? hear(me, body) : say({ send: source, body });\n"
LATE_STORE_BUG = (STORE_LINE, ""), (REPLY_LINE, REPLY_LINE + STORE_LINE)
DOUBLE_APPLY_BUG = (("    if client in done and done[client][0] >= number:\n", "    if False:\n"),)
# Whoever wrote a register last answers reads of it at once, although others may have written since.
STALE_READ_BUG = (
    ('            "request" => node.begin(line),', '            "request" => node.lead(line),'),
    (
        "impl Node {\n",
        """impl Node {
    fn lead(&mut self, asked: String) {
        let kept = self.kept.as_ref().unwrap().get(field(&asked, "key").unwrap());
        match kept {
            Some([_, taken, register]) if taken.ends_with(&self.me) && field(&asked, "operation") == Some("get") => {
                let (client, request) = (field(&asked, "client").unwrap(), field(&asked, "request").unwrap());
                self.said += &reply("ok", client, request, register.split(',').next().unwrap());
            }
            _ => self.begin(asked),
        }
    }

""",
    ),
)


@pytest.mark.parametrize(
    ("file_name", "patches", "first_seed"),
    [
        pytest.param(
            "registers.js", LATE_STORE_BUG, 171, marks=pytest.mark.needs("node"), id="stored after the answer"
        ),
        pytest.param("registers.py", DOUBLE_APPLY_BUG, 1, id="a request applied twice"),
        pytest.param("registers.rs", STALE_READ_BUG, 1, marks=pytest.mark.needs("rustc"), id="a stale read"),
    ],
)
@pytest.mark.repeats(keep=1)
def test_planted_bug_is_detected(
    tmp_path: Path, file_name: str, patches: tuple[tuple[str, str], ...], first_seed: int
) -> None:
    """first_seed: the seed that a quick search begins with, shortly before the one that finds it."""
    search = explore_seeds(
        write_node_campaign(tmp_path, file_name, *patches),
        range(quick_or_long(first_seed, 1), first_seed + 60),
        RIG,
        jobs=1,
    )
    (seed_result,) = search.violations
    assert set(seed_result.violated) <= {"linearizability", "durability"}


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "file_name",
    [
        pytest.param("registers.js", marks=pytest.mark.needs("node")),
        "registers.py",
        pytest.param("registers.rs", marks=pytest.mark.needs("rustc")),
    ],
)
def test_unpatched_program_has_no_violations(tmp_path: Path, file_name: str) -> None:
    seed_count = quick_or_long(4, 200)
    search = explore_seeds(
        write_node_campaign(tmp_path, file_name), range(1, seed_count + 1), RIG, jobs=1, stop_at_first=False
    )
    assert [(seed_result.seed, seed_result.detail) for seed_result in (*search.violations, *search.errors)] == []
    assert search.tried == seed_count
