"""Every headline of a report follows from the tables beneath it. Both are read from the page, as a reader would."""

import html
import re
import shutil
from pathlib import Path
from random import Random

import drawn_applications
import pytest
from brownout import load_rig, run
from cli_runner import run_brownout
from generated_faults import draw_fault
from sim_runner import parse_campaign_text

RECORDED = Path(__file__).parents[3] / "screens" / "recorded"
KINDS = ("cut", "isolate", "split", "blackout", "broker_kill", "loss")
FURTHER = "further round"


def read_text(markup):
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", markup)).split())


def read_table(page, label):
    """A dictionary for each row; the first cell is under the key ""."""
    found = re.search(rf'aria-label="{label}">\s*<table.*?</table>', page, re.DOTALL)
    rows = [re.findall(r"<t[hd][^>]*>(.*?)</t[hd]>", row) for row in found[0].split("<tr")[1:]] if found else [[]]
    header = ["", *map(read_text, rows[0][1:])]
    return [dict(zip(header, map(read_text, row), strict=True)) for row in rows[1:]]


def read_sections(page):
    """The table at the end has every fault: its id -> whether it is marked, and its figures."""
    sections = {}
    for fault, body in re.findall(r'<tbody id="fault-(\w+)">(.*?)</tbody>', page, re.DOTALL):
        figures = {name: html.unescape(text) for name, text in re.findall(r"<span>([^<]+) <b>(.*?)</b>", body)}
        sections[fault] = FURTHER in body, figures
    return sections


def read_ms(text):
    """None for an upper bound, or for words."""
    found = re.match(r"(?:> )?([\d.]+)(?: ± [\d.]+)? (m?s)", text)
    return found and float(found[1]) * (1000 if found[2] == "s" else 1)


def assert_counts_agree(page):
    sections = read_sections(page)
    further_ids = [fault for fault, (is_further, _figures) in sections.items() if is_further]
    opening = read_text(page.partition("<main")[2].partition("<table")[0])
    counts = re.findall(r"went through (\w+) fault|(?:after|covers) \d+ of (\d+) fault|Of (\d+) faults", opening)
    assert {"".join(count).replace("one", "1") for count in counts} <= {str(len(sections) - len(further_ids))}
    explanation = re.search(r'id="further-round">(.*?)</p>', page)
    named_ids = re.findall(r"f\d+", read_text(explanation[1])) if explanation else []
    assert named_ids == further_ids[:1] and further_ids == list(sections)[len(sections) - len(further_ids) :]
    return further_ids


def assert_downtime_agrees(page, table):
    figures_by_fault = {fault: figures for fault, (_is_further, figures) in read_sections(page).items()}
    for row in table:
        figures_by_fault[row[""].split()[0]] = row
    cells = [
        (ms, text, fault)
        for fault, figures in figures_by_fault.items()
        for name, text in figures.items()
        if "downtime" in name and (ms := read_ms(text))
    ]
    longest_ms = max((cell[0] for cell in cells), default=0)
    headline = re.search(r"The longest downtime was (.*?), for (f\d+)", read_text(page))
    if headline:
        assert (longest_ms, *headline.groups()) in cells
    else:  # no downtime is surely half a second
        assert all(ms < 630 or "±" in text for ms, text, _fault in cells)
    if tile := re.search(r"<b>([^<]*)</b><span>longest downtime<", page):
        assert not longest_ms or (read_ms(html.unescape(tile[1])) or longest_ms) >= longest_ms


def assert_recovery_agrees(page):
    answer = re.search(r'class="answer">The boards agreed again (.*?)</p>', page)
    if answer is None:
        return
    sentence = read_text(answer[1])
    kinds = read_table(page, "Metrics of each kind of fault")
    rows = {row[""].removesuffix(": recovery"): row for row in kinds if row[""].endswith(": recovery")}
    for median, kind in re.findall(r"(?:of|and|between|,) ([^a-z,]+ m?s\??) after (\w+(?: kill)?)", sentence):
        assert rows[kind.replace(" ", "_")]["median"] == median
    longest = re.search(r"the longest took (.*?)\. That", sentence)[1]
    assert read_ms(longest) == max(read_ms(row["worst"]) or 0 for row in rows.values())
    assert int(re.search(r"covers (\d+) of", sentence)[1]) == sum(
        int(row["faults"].split()[0]) for row in rows.values()
    )


def assert_headlines_agree(folder):
    page = (folder / "report.html").read_text()
    table = read_table(page, "Metrics (?:of|for) each fault")
    assert table and read_sections(page)
    further_ids = assert_counts_agree(page)
    assert all((FURTHER in row[""]) == (row[""].split()[0] in further_ids) for row in table)
    assert_downtime_agrees(page, table)
    assert_recovery_agrees(page)


def draw_faults(seed, count, boards):
    random, text = Random(seed), ""
    for index in range(count):
        hit_boards = random.sample(boards, random.choice([1, 1, 2]))
        others = [board for board in boards if board not in hit_boards]
        fault = draw_fault(random, random.choice(KINDS), hit_boards, others, round(random.uniform(0.6, 2.5), 1))
        text += f"[[fault]]\nat_s = {1 + 4 * index}\n{fault}\n"
    return text


def run_drawn(folder, head, seed, count, board_count=3):
    boards = [f"b{number + 1}" for number in range(board_count)]
    text = f'[campaign]\nname = "drawn"\nduration_s = {1 + 4 * count}\nvoters = {board_count}\n{head}\n'
    campaign = parse_campaign_text(text + draw_faults(seed, count, boards), str(folder / "drawn.toml"))
    return run(campaign, load_rig("sim"), seed, folder / "runs").folder


def run_replicas(folder, seed):
    return run_drawn(folder, "[workload]\noperations_per_s = 3\nrumours_per_s = 1", seed, 2 if seed % 2 else 12)


def run_protocol(folder, seed):
    run_brownout("new", "example", "doors", folder=folder, code=0)
    return run_drawn(folder, f'protocols = ["{folder / "doors" / "doors.py"}"]', seed, 2)


def run_program(folder, seed):
    run_brownout("new", "protocol", "mine", "--language", "python", folder=folder, code=0)
    run_brownout("run", "mine/mine.toml", "--rig", "sim", "--seed", str(seed), "--no-search", folder=folder)
    return next((folder / "runs").glob("2*"))


def run_application(folder, seed):
    return run(drawn_applications.draw_campaign(seed), load_rig("sim"), seed, folder / "runs").folder


def open_server_run(folder, seed):
    """Servers run in real time, so these runs are recorded ones."""
    shutil.unpack_archive(sorted(RECORDED.glob("*.tar.gz"))[seed % 2], folder / "runs")
    (stored,) = (folder / "runs").iterdir()
    run_brownout("check", str(stored), folder=folder)
    run_brownout("report", str(stored), folder=folder, code=0)
    return stored


def list_cases():
    yield pytest.param(run_protocol, 1, marks=pytest.mark.rest)
    yield pytest.param(open_server_run, 0, marks=pytest.mark.rest)
    yield pytest.param(open_server_run, 1, marks=pytest.mark.long)
    for seed in (2, 3, 4):
        for make_run in (run_replicas, run_protocol, run_program):
            yield pytest.param(make_run, seed, marks=pytest.mark.long)
        yield pytest.param(run_application, seed, marks=[pytest.mark.long, pytest.mark.needs("micropython")])


@pytest.mark.parametrize(("make_run", "seed"), list(list_cases()))
def test_headlines_follow_from_the_tables(tmp_path, make_run, seed):
    assert_headlines_agree(make_run(tmp_path, seed))
