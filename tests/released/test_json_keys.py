"""Every JSON document still has the keys of the current release. tests/support/json_documents.py makes them."""

import json
import re
from pathlib import Path

import pytest
from json_documents import LATE, collect_keys, list_keys
from sim_runner import find_check, parse_campaign_text, run_on_sim

RELEASED_KEYS = json.loads((Path(__file__).parent / "data" / "keys.json").read_text())
# That release also wrote these former names of metrics. The changelog has today's.
FORMER_KEY = re.compile(
    r"\.(gossip_ms_to_all|unavailable_ms|converged_ms|(fault_)?rumour_to_all\w*|heal_to_(agreement|log_catch_up)_ms"
    r"|fault_unavailable_ms|(longest|log|store)_outage_ms)\b"
)


# Clients sent requests through every heal of the stored demo, so its catch-ups are no samples of a metric.
METRIC_UNDER_LOAD = re.compile(r"virtual report: \.analysis\.metrics\.(log|store)_catch_up_ms\b")

# A row has only the votes that were cast, and the run's last heights are decided without prevotes.
UNCAST_VOTE = re.compile(r"\w+ live: \.votes\[\]\.rows\[\]\.votes\.prevote\b")


def mask_drawn_kinds(paths):
    """`acted` counts the kinds of fault that the seeds drew, and each release's search draws in its own way."""
    return {re.sub(r"^\.acted\.\w+$", ".acted.*", path) for path in paths if path}


def drop_counts_of_uncertain_samples(paths):
    """In every release, a summary of samples has each of its marks only if it has such a sample."""
    summaries = {path.removesuffix(".p50") for path in paths if path.endswith(".p50")}
    return paths - {f"{summary}.{mark}" for summary in summaries for mark in ("uncertain", "unfinished", "more_than")}


def list_promised_keys(recorded_paths):
    paths = [path for path in recorded_paths.split("|") if not FORMER_KEY.search(path)]
    return drop_counts_of_uncertain_samples(mask_drawn_kinds(paths))


@pytest.mark.parametrize(
    "group",
    [
        pytest.param("runs", marks=pytest.mark.rest),
        pytest.param("searches", marks=[pytest.mark.long, pytest.mark.minutes]),
        pytest.param("subjects", marks=[pytest.mark.long, pytest.mark.system]),
        pytest.param("lab", marks=[pytest.mark.long, pytest.mark.system]),
        pytest.param("slow", marks=pytest.mark.long),
    ],
)
def test_documents_keep_released_keys(group, tmp_path):
    keys = collect_keys(group, tmp_path)
    missing = [
        f"{document}: {path}"
        for document, paths in RELEASED_KEYS[group].items()
        for path in sorted(list_promised_keys(paths) - mask_drawn_kinds(keys.get(document, ())))
    ]
    missing = [key for key in missing if not (METRIC_UNDER_LOAD.match(key) or UNCAST_VOTE.match(key))]
    assert not missing, "\n".join(missing)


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
