"""Runs on a [network], with faults that last, churn and recorded outages; and the files that describe them."""

from __future__ import annotations

import shutil
from pathlib import Path

import brownout
import pytest
from brownout.cli import main
from brownout.config.campaign.link_file import read_link_file
from brownout.config.campaign.network import Network
from brownout.config.campaign.outage_file import read_outage_file
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.measuring.comparing.run_summary import summarise_run
from brownout.measuring.metrics.figures import measure_run
from generated_networks import draw_network_campaign
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim, verdicts_by_check
from thoroughness import quick_or_long

BROADCAST = Path(brownout.__file__).parent / "subjects/bundled/examples/broadcast/broadcast.py"
LINE = """
campaign = {name = "line", duration_s = 2, boards = 5, protocols = ["broadcast.py"]}
network = {topology = "line", delay_ms = 100}
operation = [{at_s = 0.5, operation = "shout", key = "k", boards = ["b1"]}]
checks = {operations_at_least = 1, converge_within_s = 2}
"""


@pytest.fixture
def parse(tmp_path):
    shutil.copy(BROADCAST, tmp_path)
    return lambda text: parse_campaign_text(text, str(tmp_path / "c.toml"))


def test_each_topology_has_its_number_of_links():
    for topology, count in {"line": 11, "ring": 12, "star": 11, "tree": 11, "grid": 17, "random": 24}.items():
        neighbours = Network(topology).connect(list("abcdefghijkl"), 1, "c.toml").neighbours
        assert sum(map(len, neighbours.values())) == 2 * count, topology


def test_an_update_takes_the_delay_of_each_hop(parse):
    run = run_on_sim(parse(LINE))
    assert set(verdicts_by_check(run).values()) == {"valid"}
    assert 400 < summarise_run(measure_run(run.history), None)["spread_ms"].value < 420


def test_a_protocol_that_never_forwards_is_valid_only_in_a_mesh(parse, tmp_path):
    (tmp_path / "broadcast.py").write_text(BROADCAST.read_text().replace("if board != source", "if not source"))
    assert verdicts_by_check(run_on_sim(parse(LINE)))["digests"] == "invalid"
    assert verdicts_by_check(run_on_sim(parse(LINE.replace('"line"', '"mesh"'))))["digests"] == "valid"


@pytest.mark.long
@pytest.mark.system
@pytest.mark.parametrize(("condition", "verdict"), [("if board != source", "valid"), ("if not source", "invalid")])
def test_a_line_holds_on_virtual_boards(parse, tmp_path, condition, verdict):
    (tmp_path / "broadcast.py").write_text(BROADCAST.read_text().replace("if board != source", condition))
    assert brownout.run(parse(LINE), brownout.load_rig("virtual"), 1, tmp_path).verdict == verdict


def test_a_lasting_fault_is_shown_without_a_duration(tmp_path, capsys):
    fault = 'fault = [{kind = "cut", select = ["b4"], at_s = 0, for_good = true}]'
    (tmp_path / "c.toml").write_text(f'campaign = {{name = "c", duration_s = 1}}\n{fault}')
    assert main(["campaign", "show", str(tmp_path / "c.toml")]) == 0
    assert "cut for good: select b4\n" in capsys.readouterr().out


def test_the_vote_refuses_a_line(parse):
    with pytest.raises(UsageError, match="link between every two boards"):
        run_on_sim(parse('campaign = {name = "c", duration_s = 1}\nnetwork = {topology = "line"}'))


def test_survivors_are_judged_and_the_residue_counts_those_cut_off(parse):
    run = run_on_sim(parse(LINE + 'fault = [{kind = "cut", select = ["b4"], at_s = 0, for_good = true}]'))
    assert set(verdicts_by_check(run).values()) == {"valid"}
    assert list(run.history.manifest["lost_boards"]) == ["b4", "b5"]
    assert summarise_run(measure_run(run.history), None)["residue"].value == 0.25


@pytest.mark.parametrize("seed", range(quick_or_long(3, 50)))
def test_gossip_converges_on_any_graph(seed):
    run = run_on_sim(parse_campaign_text(draw_network_campaign(seed, ["gossip"], limit_s=30)), seed)
    assert set(verdicts_by_check(run).values()) == {"valid"}


def test_a_written_campaign_repeats_the_run_without_its_files(parse, tmp_path):
    (tmp_path / "links.txt").write_text("a b {}\nb c {'loss_percent': 5}\nc d\nd e\n")
    (tmp_path / "night.csv").write_text("board,start,end\nc,1,1.5\ne,1.2,\n")
    tables = 'outages = {file = "night.csv"}\nchurn = {up_s = 3, down_s = 0.2}\nsim = {latency_ms = 3}'
    campaign = parse(LINE.replace('topology = "line"', 'topology = "links.txt"') + tables)
    assert {("b3",), ("b5",)} <= {fault.boards for fault in brownout.plan(campaign, SIM_RIG, 1).faults}
    for name in ("links.txt", "night.csv"):
        (tmp_path / name).unlink()
    assert run_on_sim(parse(format_campaign(campaign))).history.events == run_on_sim(campaign).history.events


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_are_read_as_people_save_them(tmp_path, encoding):
    path = tmp_path / "file"
    for text in ("1 2 {'delay_ms': 2.5}", "# links\r\n1 2 2.5\r\n", "Source;Target;Delay (ms)\n1;2;2,5\n"):
        path.write_text(text, encoding)
        assert [(link.first, link.second, link.delay_ms) for link in read_link_file(path, "delay_ms")[0]] == [
            ("1", "2", 2.5)
        ]
    for text in ("b1,0,120", "End;Node;Start\r\n00:01;b1;23:59", "b1\t2026-03-01T10:00Z\t2026-03-01T11:02+01:00"):
        path.write_text(text, encoding)
        assert [outage[:3] for outage in read_outage_file(path, None)[0]] == [("b1", 0, 120)]


MISTAKES = {
    ":2: .*not a link": (read_link_file, "1 2\n3\n"),
    ":1: loss_percent": (read_link_file, "1 2 {'loss_percent': 200}"),
    "50,000": (read_link_file, "1 2\n" * 50_100),
    ":2: it ends at 4": (read_outage_file, "b1,1,2\nb2,5,4"),
    ":1: .*ambiguous": (read_outage_file, "b1,03/01/2026 10:00,03/01/2026 11:00"),
    ":2: the cell '#DIV/0!'": (read_link_file, "source,target,delay_ms\na,b,#DIV/0!"),
    ":2: the cell '#WERT!'": (read_link_file, "source;target;delay_ms\na;b;#WERT!"),
    ":2: the cell '#N/A'": (read_link_file, "a,b\n#N/A,b"),
    ":1: .*spreadsheet's number": (read_outage_file, "b1,46082.9653,46082.9681"),
    "10,000": (read_outage_file, "b1,1,2\n" * 10_100),
}


def test_comment_may_speak_of_a_spreadsheets_error(tmp_path):
    (tmp_path / "file").write_text("#N/A means unmeasured\na,b\n")
    (link,), _ = read_link_file(tmp_path / "file", None)
    assert (link.first, link.second) == ("a", "b")


@pytest.mark.parametrize("message", MISTAKES)
def test_a_mistake_gets_its_line_and_cause(tmp_path, message):
    read, text = MISTAKES[message]
    (tmp_path / "file").write_text(text)
    with pytest.raises(UsageError, match=message):
        read(tmp_path / "file", None)
