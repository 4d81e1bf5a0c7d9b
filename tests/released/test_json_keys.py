"""Every JSON document still has the keys of earlier releases. tests/support/json_documents.py makes them."""

import json
import re
from pathlib import Path

import pytest
from json_documents import LATE, collect_keys, list_keys
from sim_runner import find_check, parse_campaign_text, run_on_sim

RELEASED_KEYS = {
    file.parent.name: json.loads(file.read_text()) for file in Path(__file__).parent.glob("data/*/keys.json")
}


def mask_drawn_kinds(paths):
    """`acted` counts the kinds of fault that the seeds drew, and each release's search draws in its own way."""
    return {re.sub(r"^\.acted\.\w+$", ".acted.*", path) for path in paths if path}


def drop_counts_of_uncertain_samples(paths):
    """In every release, a summary of samples has `uncertain` only if it has such a sample."""
    summaries = {path.removesuffix(".p50") for path in paths if path.endswith(".p50")}
    return paths - {f"{summary}.uncertain" for summary in summaries}


def list_promised_keys(recorded_paths):
    return drop_counts_of_uncertain_samples(mask_drawn_kinds(recorded_paths.split("|")))


@pytest.mark.parametrize(
    "group",
    [
        pytest.param("runs", marks=pytest.mark.rest),
        pytest.param("searches", marks=pytest.mark.long),
        pytest.param("subjects", marks=[pytest.mark.long, pytest.mark.system]),
        pytest.param("lab", marks=[pytest.mark.long, pytest.mark.system]),
        pytest.param("slow", marks=pytest.mark.long),
    ],
)
def test_documents_keep_released_keys(group, tmp_path):
    keys = collect_keys(group, tmp_path)
    missing = [
        f"{release}, {document}: {path}"
        for release, groups in RELEASED_KEYS.items()
        for document, paths in groups.get(group, {}).items()
        for path in sorted(list_promised_keys(paths) - mask_drawn_kinds(keys.get(document, ())))
    ]
    assert len(RELEASED_KEYS) >= 2 and not missing, "\n".join(missing)


def test_keys_are_listed_by_check_and_for_any_board():
    document = {"checks": [{"name": "gossip", "first": {"boot": 1}}], "boards": {"b12": {"up": True}}}
    assert list_keys(document) == {
        *(".checks", ".checks[gossip].name", ".checks[gossip].first", ".checks[gossip].first.boot"),
        *(".boards", ".boards.*", ".boards.*.up"),
    }


def test_late_catch_up_names_the_event_that_came_late():
    run = run_on_sim(parse_campaign_text(LATE))
    first = find_check(run, "gossip")["first"]
    place = first["board"], first["boot"], first["sequence"]
    (event,) = (event for event in run.history.events if (event.board, event.boot, event.sequence) == place)
    (deadline,) = (entry for entry in first["proof"] if "limit_s" in entry)
    assert event.kind == "merged"
    assert first["at_s"] == deadline["at_s"]
