"""Each part of a user's protocol gets its own verdict and metrics, which are compared with a known truth."""

import csv
import json
from pathlib import Path
from random import Random

import brownout
import pytest
from brownout.errors import UsageError
from brownout.history.folder import load_history
from brownout.measuring.metrics.fault_summary import read_sample
from brownout.measuring.metrics.figures import measure_run
from brownout.measuring.metrics.metric_table import metric_label
from brownout.verdicts import check_history
from brownout.verdicts.streaming.stored import judge_in_pieces
from cli_runner import run_brownout
from long_campaigns import cut_at_random, iter_differences
from sim_runner import find_check, run_on_sim

SOURCE = (Path(__file__).parents[3] / "support" / "drawn_parts.py").read_text(encoding="utf-8")
OPERATIONS = {"news": "announce", "votes": "elect"}  # by the kind of data that each changes
FOR_EVER_MS = 99_000
ROUND_TRIP_MS = 3.0  # four hops of half a millisecond, and the work of two boards
BUSY, SILENT, FULL, REFUSED = range(4)
CUT = '[[fault]]\nkind = "cut"\nselect = "one"\nat_s = 1.5\nfor_s = 5\n'
UNDECLARED = (('{"needs": "none"}', "{}"), ('"needs": "majority", ', ""))


def write_campaign(folder, options, rest=CUT, changes=(), voters=3, rate_per_s=10, duration_s=8):
    source = SOURCE
    for old, new in changes:
        assert old in source
        source = source.replace(old, new)
    (folder / "drawn_parts.py").write_text(source, encoding="utf-8")
    settings = "".join(f"{name} = {value}\n" for name, value in options.items())
    (folder / "parts.toml").write_text(
        f'[campaign]\nname = "parts"\nduration_s = {duration_s}\nvoters = {voters}\nprotocols = ["drawn_parts.py"]\n'
        f"[checks]\nprogress_within_s = 4\noperations_at_least = 1\n[protocol.drawn_parts]\n{settings}"
        f"[workload]\noperations_per_s = {rate_per_s}\n{rest}"
    )
    return folder / "parts.toml"


def run_parts(folder, options, *arguments, seed=1, **keys):
    return run_on_sim(brownout.read_campaign(write_campaign(folder, options, *arguments, **keys)), seed, traced=False)


def run_drawn_case(folder, seed):
    """Returns for each metric whether the truth lies within its error. Every third case has a part that stays down."""
    random = Random(f"parts {seed}")
    options = {f"{kind}_repair_ms": round(10 ** random.uniform(1, 3.3)) for kind in OPERATIONS}
    options |= {f"{kind}_outage_ms": random.choice((0, random.randint(100, 3000))) for kind in OPERATIONS}
    dead_kind = random.choice(list(OPERATIONS)) if seed % 3 == 2 else None
    options |= {"answer": random.choice((BUSY, SILENT))} | (
        {f"{dead_kind}_outage_ms": FOR_EVER_MS} if dead_kind else {}
    )
    keys = {"voters": random.randint(3, 7), "rate_per_s": round(10 ** random.uniform(0, 1.6), 1)}
    run = run_parts(folder, options, seed=seed, **keys)
    assert run.verdict == ("invalid" if dead_kind else "valid"), (seed, options, keys)
    if dead_kind:
        assert f"{OPERATIONS[dead_kind]} got only" in find_check(run, "liveness")["detail"]

    row, results = measure_run(run.history).study_fault_rows[0], {}
    for kind, operation in OPERATIONS.items():
        downtime, catch_up = (read_sample(row, name) for name in (f"downtime of {operation}", f"catch-up of {kind}"))
        if kind == dead_kind:
            results[f"downtime of {operation}"] = downtime.is_unfinished
            continue
        results[f"downtime of {operation}"] = abs(downtime.ms - options[f"{kind}_outage_ms"]) <= downtime.error_ms
        truth_ms = options[f"{kind}_repair_ms"] + ROUND_TRIP_MS
        results[f"catch-up of {kind}"] = abs(catch_up.ms - truth_ms) <= catch_up.error_ms < 20
    return results


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.rest) for seed in (1, 2, 13, 25))])
def test_each_part_has_its_true_metrics(seed, tmp_path):
    results = run_drawn_case(tmp_path, seed)
    assert all(results.values()), results


@pytest.mark.long
def test_metrics_lie_within_their_errors_in_95_of_100_cases(tmp_path):
    misses = {seed: results for seed in range(100) if not all((results := run_drawn_case(tmp_path, seed)).values())}
    print(misses)
    assert len(misses) <= 5


@pytest.mark.parametrize(("answer", "rate_per_s"), [(BUSY, 10), pytest.param(SILENT, 3, marks=pytest.mark.rest)])
def test_operation_that_dies_is_named_without_any_declaration(answer, rate_per_s, tmp_path):
    options = {"votes_outage_ms": FOR_EVER_MS, "answer": answer}
    run = run_parts(tmp_path, options, changes=UNDECLARED, rate_per_s=rate_per_s)
    assert "elect got only `busy` or no answer" in find_check(run, "liveness")["detail"]
    assert run.verdict == "invalid" and "further_from_ns" in run.history.manifest
    assert {record.id for record in run.history.faults} == {"f01"}  # no further restart has hidden it


@pytest.mark.rest
def test_operation_may_say_that_it_stays_busy(tmp_path):
    changes = [('"needs": "majority", ', '"may_stay_busy": True, ')]
    assert run_parts(tmp_path, {"votes_outage_ms": FOR_EVER_MS}, changes=changes).verdict == "valid"


@pytest.mark.rest
@pytest.mark.parametrize(("answer", "word"), [(FULL, "full"), (REFUSED, "refused")])
def test_answers_about_the_data_are_no_outage_but_are_named(answer, word, tmp_path):
    write_campaign(tmp_path, {"votes_outage_ms": FOR_EVER_MS, "answer": answer})
    output = run_brownout(
        "run", "parts.toml", "--rig", "sim", "--seed", "1", "--no-search", folder=tmp_path, code=0
    ).stdout
    (note,) = [line for line in output.splitlines() if "was last served" in line]
    assert "elect" in note and note.endswith(word) and "outage" not in output


@pytest.mark.rest
@pytest.mark.parametrize(("kind", "words"), [("news", "served no announce for"), ("votes", "no elect succeeded for")])
def test_group_that_stalls_during_a_fault_fails_beside_the_other(kind, words, tmp_path):
    fault = CUT.replace("for_s = 5", "for_s = 10")
    run = run_parts(tmp_path, {f"{kind}_outage_ms": 7000}, fault, duration_s=13)
    assert words in find_check(run, "majority")["detail"] and run.verdict == "invalid"
    assert run_parts(tmp_path, {f"{kind}_outage_ms": 3000}, fault, duration_s=13).verdict == "valid"


@pytest.mark.rest
@pytest.mark.parametrize(("needs", "verdict"), [("all", "valid"), ("majority", "invalid")])
def test_operation_that_needs_all_boards_is_not_owed_without_one(needs, verdict, tmp_path):
    fault = CUT.replace("for_s = 5", "for_good = true")
    changes = [('"needs": "majority"', f'"needs": "{needs}"')]
    assert run_parts(tmp_path, {"votes_outage_ms": FOR_EVER_MS}, fault, changes).verdict == verdict


@pytest.mark.rest
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_time_without_a_majority_is_the_downtime_of_the_vote_alone(seed, tmp_path):
    run_brownout("new", "example", "doors", folder=tmp_path, code=0)
    run = run_on_sim(brownout.read_campaign(tmp_path / "doors" / "doors.toml"), seed, traced=False)
    cut, split = measure_run(run.history).study_fault_rows[:2]
    vote, gossip = (read_sample(split, f"downtime of {name}") for name in ("arm/disarm", "revoke"))
    assert run.verdict == "valid" and vote.ms == pytest.approx(3000, abs=300) and gossip.ms < 100
    assert all(read_sample(cut, f"catch-up of {kind}") for kind in ("alarm", "badges"))


@pytest.mark.rest
def test_parts_appear_on_the_terminal_in_the_report_and_in_the_table_of_faults(tmp_path):
    write_campaign(tmp_path, {"votes_outage_ms": 2000, "news_repair_ms": 900})
    output = run_brownout(
        "run", "parts.toml", "--rig", "sim", "--seed", "1", "--no-search", folder=tmp_path, code=0
    ).stdout
    (folder,) = (tmp_path / "runs").glob("*-parts-1")
    page = (folder / "report.html").read_text(encoding="utf-8")
    for words in ("downtime of elect", "catch-up of news", "catch-up of votes", "votes: median"):
        assert words in output and words in page
    assert all(f" {words}</title>" in page for words in ("elect refused", "elect served", "announce served"))
    row = next(csv.DictReader((folder / "faults.csv").read_text(encoding="utf-8-sig").splitlines()))
    assert float(row["catch_up_of_news_ms"]) == pytest.approx(900 + ROUND_TRIP_MS, abs=5)
    assert abs(float(row["downtime_of_elect_ms"]) - 2000) <= float(row["downtime_of_elect_error_ms"])


@pytest.mark.rest
def test_gate_names_the_part_whose_downtime_has_doubled(tmp_path):
    for name, outage_ms in (("before", 1000), ("after", 2000)):
        write_campaign(tmp_path, {"votes_outage_ms": outage_ms}, CUT.replace("[[", "further_round = false\n[["))
        run_brownout("sweep", "parts.toml", "--seeds", "1-8", "--jobs", "1", "--out", name, folder=tmp_path, code=0)
    study = json.loads((tmp_path / "after" / "study.json").read_text(encoding="utf-8"))
    assert {"downtime_of_elect_ms", "catch_up_of_news_ms", "spread_of_votes_ms"} <= set(study["main_metrics"])
    assert "downtime_of_elect_ms" in (tmp_path / "after" / "faults.csv").read_text(encoding="utf-8")
    output = run_brownout("compare", "before", "after", "--fail-above", "20", folder=tmp_path, code=1).stdout
    gate_line = output.splitlines()[-1]
    assert "downtime of elect" in gate_line and "announce" not in gate_line and "news" not in gate_line


@pytest.mark.parametrize(
    ("name", "label"),
    [
        ("downtime_of_arm_disarm_ms", "downtime of arm_disarm during a fault, ms"),
        ("downtime_of_arm_during_split_ms", "downtime of arm during a partition, ms"),
        ("catch_up_of_alarm_after_cut_mid_write_ms", "catch-up of alarm after the fault cut mid write, ms"),
        ("spread_of_alarm_p90_ms", "p90 spread of alarm to all boards, ms"),
        ("spread_of_mean_ms", "spread of mean to all boards, ms"),
    ],
)
def test_metrics_of_parts_have_labels(name, label):
    assert metric_label(name) == label


@pytest.mark.parametrize(
    ("row", "message"), [('"needs": "quorum"', "needs: 'quorum'; allowed"), ('"need": "all"', "did you mean")]
)
def test_slip_in_a_row_is_named(row, message, tmp_path):
    with pytest.raises(UsageError, match=f"OPERATIONS: elect: .*{message}"):
        brownout.read_campaign(write_campaign(tmp_path, {}, changes=[('"needs": "majority"', row)]))


@pytest.mark.parametrize(("row", "is_repeated"), [('"weight": 2', False), ('"again": True', True)])
def test_request_is_repeated_only_if_its_row_asks_for_that(row, is_repeated, tmp_path):
    options, changes = {"votes_outage_ms": 2000, "answer": SILENT}, [('"needs": "majority"', row)]
    run = run_parts(tmp_path, options, "", changes, duration_s=4)
    assert any(len(operation.tried) > 1 for operation in run.history.operations) == is_repeated


@pytest.mark.rest
def test_pace_gives_simulated_boards_the_times_of_the_mock_bench(tmp_path):
    from brownout_virtual.bench.delays import Delays

    write_campaign(tmp_path, {}, f'{CUT}[sim]\npace_of = "esp32"\n')
    run_brownout("run", "parts.toml", "--rig", "sim", "--seed", "1", "--no-search", folder=tmp_path, code=0)
    (folder,) = (tmp_path / "runs").glob("*-parts-1")
    recovery = json.loads((folder / "verdict.json").read_text(encoding="utf-8"))["metrics"]["faults"][0]["recovery"]
    assert recovery["booting_ms"] == pytest.approx(1000 * (Delays.chip_boot_s + Delays.firmware_load_s), abs=50)
    assert recovery["connecting_ms"] == pytest.approx(1000 * Delays.wifi_join_s, abs=50)
    assert "esp32: boards boot in 2.18 s and join in 3 s" in (folder / "report.html").read_text(encoding="utf-8")


@pytest.mark.parametrize(("row", "ending"), [('"weight": 2', "timeout>"), ('"again": True', "ok, sent 2 times>")])
def test_lab_shows_that_a_request_was_repeated(row, ending, tmp_path):
    options, changes = {"votes_outage_ms": 1000, "answer": SILENT}, [('"needs": "majority"', row)]
    with brownout.Lab(write_campaign(tmp_path, options, "", changes), rig="sim", seed=1, out=tmp_path) as lab:
        lab.sleep(2.2)
        call = lab.send("b1", "elect")
        call.wait()
        assert repr(call).endswith(ending)


@pytest.mark.parametrize("others", [[], ["elect"]])
def test_closing_requests_invent_no_value_for_an_operation_without_weight(others, tmp_path):
    campaign = write_campaign(tmp_path, {}, "", [('{"needs": "none"}', '{"weight": 0}')])
    with brownout.Lab(campaign, rig="sim", seed=1, out=tmp_path) as lab:
        assert lab.request("b1", "announce", value="3").ok and all(lab.request("b1", name).ok for name in others)
        lab.power.cycle("b2")
    operations = load_history(lab.result.folder).operations
    assert [one.value for one in operations if one.operation == "announce"] == ["3"]
    assert operations[-1].operation == "elect" and lab.result.verdict == "valid"


@pytest.mark.rest
@pytest.mark.parametrize(
    ("outage_ms", "verdict"), [(2000, "valid"), pytest.param(FOR_EVER_MS, "invalid", marks=pytest.mark.long)]
)
def test_pieces_of_a_long_run_agree_with_the_whole(outage_ms, verdict, tmp_path):
    faults = CUT + CUT.replace("at_s = 1.5", "at_s = 40")
    campaign = write_campaign(tmp_path, {"votes_outage_ms": outage_ms}, faults, rate_per_s=3, duration_s=80)
    folder = brownout.run(brownout.read_campaign(campaign), brownout.load_rig("sim"), 1, tmp_path).folder
    whole, pieced = check_history(load_history(folder)), judge_in_pieces(folder, should_cut=cut_at_random(1))
    assert pieced["pieces"] > 1 and whole["verdict"] == verdict
    assert [check["verdict"] for check in pieced["checks"]] == [check["verdict"] for check in whole["checks"]]
    if verdict == "valid":
        paths = [difference[0] for difference in iter_differences(whole, pieced)]
        assert [path for path in paths if "parts" in path or "by_kind" in path] == []
