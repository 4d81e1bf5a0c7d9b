"""The report in a real browser: it renders, shows verdict and drawings, and asks nothing of the network."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from brownout import load_rig, run
from brownout.cli.benchmarks import nights
from brownout.labs.simulated.runs import Simulated
from brownout.output.report import write_report
from brownout.output.report.comparison import write_comparison
from brownout.verdicts import check_run_folder
from browser import Browser
from compared_runs import compare_runs
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import event_matcher
from outage_nights import script_outage_night
from patched_firmware import run_with_firmware
from register_nodes import INVENTED_VALUE_BUG, write_node_campaign
from terminal_screen import run_known_bug

pytestmark = pytest.mark.rest

UNFOLD_SECTIONS = (
    "document.querySelectorAll('details.section').forEach((part) => { part.open = true; });"
    " new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
)


@pytest.fixture(scope="module")
def report_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Of a run in which a height was decided differently."""
    builder = build_eventful_history(operation_count=60)
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    folder = write_run_folder(builder.history(), tmp_path_factory.mktemp("run"))
    check_run_folder(folder)
    return write_report(folder)


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_report_renders_offline(browser: Browser, report_file: Path, tmp_path: Path) -> None:
    browser.open(report_file.as_uri())
    assert browser.evaluate("document.querySelector('#verdict').textContent") == "invalid"
    assert browser.evaluate("[...document.querySelectorAll('.section[open] h2')].map((h) => h.id)") == ["space-time"]
    browser.evaluate(UNFOLD_SECTIONS)
    chart_count_js = (
        "[...document.querySelectorAll('figure .wide svg')].filter((one) => one.getBBox().width > 500).length"
    )
    assert browser.evaluate(chart_count_js) == 10
    assert browser.evaluate("document.documentElement.scrollWidth <= innerWidth")
    assert browser.evaluate("performance.getEntriesByType('resource').length") == 0, "the page fetched something"
    assert "height 20 was decided differently" in browser.evaluate("document.body.textContent")
    # An empty page of that size has about 6,000.
    assert len(browser.save_screenshot(tmp_path / "report.png", full_page=False)) > 50_000
    browser.evaluate("document.querySelector('#theme').click()")
    assert browser.evaluate("document.documentElement.dataset.theme") in ("dark", "light")


@pytest.mark.system
@pytest.mark.needs("chromium")
@pytest.mark.parametrize("width", [1400, 400])
def test_charts_fill_width_without_clipped_text(browser: Browser, report_file: Path, width: int) -> None:
    browser.send_command(
        "Emulation.setDeviceMetricsOverride", width=width, height=900, deviceScaleFactor=1, mobile=True
    )
    browser.open(report_file.as_uri())
    browser.wait_until("document.querySelector('#diagram').dataset.ready === 'yes'")
    browser.evaluate(UNFOLD_SECTIONS)
    assert browser.evaluate("document.documentElement.scrollWidth") == width
    chart_boxes_js = "[...document.querySelectorAll('figure .wide')].filter((box) => box.querySelector('svg, canvas'))"
    misfit_charts = browser.evaluate(
        f"{chart_boxes_js}.filter((box) => box.scrollWidth > box.clientWidth || box.querySelector('svg, canvas')"
        ".getBoundingClientRect().width < box.clientWidth - 40).map((box) => box.ariaLabel || 'diagram')"
    )
    assert misfit_charts == []
    clipped_labels = browser.evaluate(
        "[...document.querySelectorAll('figure .wide > svg text')].filter((text) => { const box = text.getBBox();"
        " return box.width && (box.x < 0 || box.x + box.width > text.ownerSVGElement.viewBox.baseVal.width + 1); })"
        ".map((text) => text.textContent)"
    )
    assert clipped_labels == []


def parse_view_range_us(view: str) -> tuple[int, int]:
    """Microseconds of the campaign; boards begin before it does."""
    match = re.fullmatch(r"(-?\d+)-(-?\d+)", view)
    assert match is not None, view
    return int(match[1]), int(match[2])


UI_DRIVER_SCRIPT = f"<script>{(Path(__file__).parent / 'report_hands.js').read_text(encoding='utf-8')}</script></head>"


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_diagram_zooms_filters_and_shows_evidence(browser: Browser, report_file: Path, tmp_path: Path) -> None:
    instrumented_report = tmp_path / "probed.html"
    instrumented_report.write_text(
        report_file.read_text(encoding="utf-8").replace("</head>", UI_DRIVER_SCRIPT), encoding="utf-8"
    )
    browser.open(instrumented_report.as_uri())
    browser.wait_until("document.querySelector('[data-told]')")
    tokens = browser.evaluate("document.querySelector('[data-told]').dataset.told").split(" ")
    observed = dict(token.split("=", 1) for token in tokens)
    assert observed["failures"] == ""
    assert int(observed["inks"]) > 12
    event_count, link_count, view = (observed["all"].split("/")[index] for index in range(3))
    assert int(event_count) > 300 and int(link_count) > 100
    full_start_us, full_end_us = parse_view_range_us(view)
    zoom_start_us, zoom_end_us = parse_view_range_us(observed["zoomed"].split("/")[2])
    assert full_start_us <= 0 and zoom_end_us - zoom_start_us == pytest.approx((full_end_us - full_start_us) / 2, abs=2)
    assert int(observed["two"].split("/")[0]) < int(observed["filtered"].split("/")[0]) < int(event_count)
    evidence_start_us, evidence_end_us = parse_view_range_us(observed["evidence"].split("/")[2])
    assert evidence_end_us - evidence_start_us < full_end_us / 5 and int(observed["proofs"]) >= 2
    assert observed["copy"].startswith("--board_b") and observed["copy"].endswith("s")
    assert "_b" in observed["said"] and "event" in observed["said"]
    saved_images = [part.split(":") for part in observed["saved"].split(",")]
    assert len(saved_images) == 11 and all(name.endswith(".png") and int(size) > 3000 for name, size in saved_images)


@pytest.mark.system
@pytest.mark.needs("chromium")
@pytest.mark.long
def test_diagram_scrolls_to_board_with_evidence(browser: Browser, tmp_path: Path) -> None:
    builder = build_eventful_history(7, 43, operation_count=40)
    builder.alter_events(event_matcher("b50", "decided", height=20), value_id="f" * 16)
    folder = write_run_folder(builder.history(), tmp_path)
    check_run_folder(folder)
    report = write_report(folder)
    browser.open(report.as_uri())
    browser.wait_until("document.querySelector('#diagram').dataset.ready === 'yes'")
    lanes_js = "document.querySelector('#diagram .lanes')"
    assert browser.evaluate(f"{lanes_js}.scrollHeight > 1.5 * {lanes_js}.clientHeight && {lanes_js}.scrollTop === 0")
    canvas_js = "document.querySelector('#diagram canvas')"
    # Evidence passes every filter, so that what is left to step through is the evidence.
    browser.evaluate(
        "for (const box of document.querySelectorAll('#diagram [name=group]')) { box.checked = false;"
        " box.dispatchEvent(new Event('input')); }"
    )
    browser.evaluate(f"{canvas_js}.focus()")
    browser.press_key("e")
    selection_text = browser.evaluate("document.querySelector('#diagram output').textContent")
    for _ in range(int(browser.evaluate("document.querySelector('#diagram').dataset.shown"))):
        if ", b50, " in selection_text:
            break
        browser.press_key("n")
        selection_text = browser.evaluate("document.querySelector('#diagram output').textContent")
    assert ", b50, " in selection_text
    # The last lane is in the window, and the times stand over it: the top of what is seen is not empty paper.
    assert browser.evaluate(f"{lanes_js}.scrollTop + {lanes_js}.clientHeight >= {lanes_js}.scrollHeight - 40")
    color_count_js = (
        f"new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => {{ const c = {canvas_js};"
        f" const by = c.height / c.getBoundingClientRect().height, top = {lanes_js}.scrollTop;"
        " const data = c.getContext('2d').getImageData(0, top * by, c.width, 20 * by).data;"
        " done(new Set(new Uint32Array(data.buffer)).size); })))"
    )
    assert browser.evaluate(color_count_js) > 5


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_comparison_fits_narrow_window_and_saves_charts(browser: Browser, tmp_path: Path) -> None:
    runs = []
    for seed in range(1, 5):
        history = build_eventful_history(operation_count=30, seed=seed).history(
            timing={"gossip_period_ms": 100 + 100 * (seed % 2)}
        )
        runs.append(write_run_folder(history, tmp_path))
    comparison = compare_runs(runs, "timing.gossip_period_ms")
    page = write_comparison(comparison, tmp_path / "both.html")
    browser.send_command("Emulation.setDeviceMetricsOverride", width=420, height=900, deviceScaleFactor=1, mobile=False)
    browser.open(page.as_uri())
    assert browser.evaluate("document.querySelectorAll('figure .wide > svg').length") >= 1
    assert browser.evaluate("document.documentElement.scrollWidth <= innerWidth"), "the page is wider than the window"
    assert browser.evaluate("performance.getEntriesByType('resource').length") == 0
    background_color_js = "getComputedStyle(document.documentElement).backgroundColor"
    browser.set_dark_mode(True)
    assert browser.evaluate(background_color_js) == "rgb(20, 21, 23)"
    # By keyboard alone: everything that can be pressed or scrolled is reached, drawings and tables included.
    for _ in range(3):
        browser.press_key("Tab")
    assert browser.evaluate("document.activeElement.getAttribute('aria-label')").startswith("The change in each")
    browser.wait_until("document.querySelectorAll('.save button').length > 1")
    browser.evaluate("document.querySelectorAll('.save button')[1].click()")
    browser.wait_until("(document.querySelector('figure').dataset.saved || '').includes('.png ')")
    name, size = browser.evaluate("document.querySelector('figure').dataset.saved").split(" ")
    assert name.endswith(".png") and int(size) > 3000


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_diagram_shows_and_filters_byzantine_votes(
    browser: Browser, tmp_path: Path, simulated_run: Callable[..., Simulated]
) -> None:
    history = simulated_run("byzantine").history
    report = write_report(write_run_folder(history, tmp_path))
    browser.open(report.as_uri())
    browser.wait_until("document.querySelector('#diagram').dataset.ready === 'yes'")
    for phase in range(4):  # of each lane, and in the legend
        assert browser.evaluate(f"document.querySelectorAll('.vote-{phase}').length") == 4 + 1
    # With the votes alone, the table behind the diagram holds nothing else, and their colour is on its paper.
    browser.evaluate(
        "for (const box of document.querySelectorAll('#diagram [name=group]')) {"
        " box.checked = box.value === 'votes'; box.dispatchEvent(new Event('input')); }"
    )
    listed_kinds_js = (
        "new Set([...document.querySelectorAll('#diagram tbody tr')].map((row) => row.cells[2].textContent))"
    )
    assert browser.evaluate(f"[...{listed_kinds_js}].sort()") == ["byzantine_proposed", "byzantine_voted"]
    vote_count = sum(event.kind in ("byzantine_proposed", "byzantine_voted") for event in history.events)
    assert int(browser.evaluate("document.querySelector('#diagram').dataset.shown")) == vote_count
    assert browser.evaluate("document.documentElement.scrollWidth <= innerWidth")


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_transcript_opens_at_failure_and_drives_diagram(browser: Browser, tmp_path: Path) -> None:
    result = run(
        write_node_campaign(tmp_path, "registers.py", INVENTED_VALUE_BUG), load_rig("sim"), 1, tmp_path / "runs"
    )
    browser.send_command("Emulation.setDeviceMetricsOverride", width=390, height=900, deviceScaleFactor=1, mobile=True)
    browser.open((result.folder / "report.html").as_uri())
    browser.wait_until("document.querySelector('#diagram').dataset.ready === 'yes'")
    assert browser.evaluate("document.documentElement.scrollWidth") == 390
    current_row_js, transcript_js = (
        "document.querySelector('#exchange .current')",
        "document.querySelector('#exchange .wide')",
    )
    assert re.search('wrote.*"reply".*"invented"', browser.evaluate(f"{current_row_js}.textContent"))
    row_offset_px = browser.evaluate(
        f"{current_row_js}.getBoundingClientRect().top - {transcript_js}.getBoundingClientRect().top"
    )
    assert 0 < row_offset_px < browser.evaluate(f"{transcript_js}.clientHeight")
    browser.evaluate(
        "[...document.querySelectorAll('#exchange tr.input')].find((row) => /found.*invented/.test(row.textContent))"
        ".querySelector('button').click()"
    )
    assert re.search('b2wrote.*"found".*"invented"', browser.evaluate(f"{current_row_js}.textContent"))
    assert re.search("b2 wrote.*invented", browser.evaluate("document.querySelector('#diagram output').textContent"))
    assert browser.evaluate("document.querySelector('[data-copy]').dataset.copy").endswith("s --lines")
    assert int(browser.evaluate("document.querySelector('#diagram').dataset.links")) > 500


@pytest.mark.system
@pytest.mark.needs("chromium")
def test_outage_report_saves_its_timeline(browser: Browser, tmp_path: Path) -> None:
    folder = write_run_folder(script_outage_night(44).history(), tmp_path)
    check_run_folder(folder)
    browser.open(write_report(folder).as_uri())
    browser.evaluate("document.querySelectorAll('#lanes .save button')[1].click()")
    browser.wait_until("(document.querySelector('#lanes').dataset.saved || '').includes('.png ')")
    assert int(browser.evaluate("document.querySelector('#lanes').dataset.saved").split(" ")[1]) > 3000


# Pairs of the picture's labels that cover each other, and labels that leave it.
MISPLACED_LABELS = """(() => {
  const picture = document.querySelector('.picture'), frame = picture.getBoundingClientRect();
  const labels = [...picture.querySelectorAll('text')].map((text) => [text.textContent, text.getBoundingClientRect()]);
  const cover = (a, b) => a.left < b.right - 2 && b.left < a.right - 2 && a.top < b.bottom - 4 && b.top < a.bottom - 4;
  return labels.filter(([, box], place) => box.left < frame.left - 1 || box.right > frame.right + 1
    || box.bottom > frame.bottom + 1
    || labels.slice(0, place).some(([, other]) => cover(box, other))).map(([text]) => text);
})()"""


@pytest.mark.repeats(keep=1)
@pytest.mark.system
@pytest.mark.needs("chromium")
@pytest.mark.parametrize(
    ("bug", "seed", "labels"),
    [
        ("lock-not-persisted", 7, ("precommitted A", "cut: b3", "booted with no lock")),
        ("quorum-of-the-living", 26, ("split: b", "decided A at height")),
        ("stale-read", 8, ("clients", "put k0", "get k0", "no value")),
        ("idle-voter-never-polls", 29, ("at the limit, b2 lags", "behind b3")),
    ],
)
def test_picture_of_the_bug_opens_the_report(
    browser: Browser, tmp_path: Path, bug: str, seed: int, labels: tuple[str, ...]
) -> None:
    """This is the picture of the check's evidence, as a run on boards has it. The labels depend on the seed."""
    run_known_bug(bug, tmp_path, seed)
    folder = max((tmp_path / "runs").iterdir())
    (folder / "causes.json").unlink(missing_ok=True)
    run_with_firmware(None, "report", str(folder), folder=tmp_path)
    browser.open((folder / "report.html").as_uri())
    for width, bottom in ((1240, 800), (390, 900)):
        browser.send_command(
            "Emulation.setDeviceMetricsOverride", width=width, height=900, deviceScaleFactor=1, mobile=False
        )
        browser.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
        assert browser.evaluate("document.querySelector('.picture').getBoundingClientRect().bottom") < bottom
        assert browser.evaluate("document.documentElement.scrollWidth") <= width
        assert browser.evaluate(MISPLACED_LABELS) == []
    browser.send_command("Emulation.clearDeviceMetricsOverride")
    text = browser.evaluate("document.querySelector('.picture').textContent")
    assert all(label in text for label in labels), text
    assert browser.evaluate("document.querySelectorAll('#steps .offence').length") == 1
    assert browser.evaluate("document.querySelectorAll('#timeline .wide .ring').length") <= 1
    ticks = "[...document.querySelectorAll('.time-axis')].filter((axis) => axis.checkVisibility())"
    starts = browser.evaluate(
        f"{ticks}.map((axis) => Math.round(axis.lastChild.previousSibling.getBoundingClientRect().x))"
    )
    assert len(starts) > 1 and len(set(starts)) == 1, "the charts do not share their time axis"


@pytest.mark.system
@pytest.mark.needs("chromium")
@pytest.mark.long
def test_long_run_is_told_by_the_time_of_day(browser: Browser, tmp_path: Path) -> None:
    nights.write_buggy_firmware(tmp_path / "bug", nights.LATE_BUG)
    campaign = nights.CAMPAIGN.replace("3900", "620").replace("3660", "500").replace("voters = 5", "voters = 4")
    (tmp_path / "c.toml").write_text(campaign.replace("[13.0, 18.0]", "[40.0, 50.0]"))
    run_with_firmware(None, "run", "c.toml", "--rig", "sim", "--seed", "3", "--firmware", "bug", folder=tmp_path)
    browser.open((max((tmp_path / "runs").iterdir()) / "report.html").as_uri())

    def read_texts(selector: str) -> list[str]:
        return browser.evaluate(f"[...document.querySelectorAll('{selector}')].map((one) => one.textContent)")

    for selector in ("#steps .when", "#minute + figure .tick", "tr.guilty td:nth-child(3)"):
        assert read_texts(selector) and all(re.fullmatch(r"\d\d:\d\d:[\d.]+", text) for text in read_texts(selector))
    (guilty,) = read_texts("#minute + figure text.guilty")
    assert guilty.endswith(" cut") and f"({guilty})" in read_texts("#first")[0] and guilty in read_texts("tr.guilty")[0]
    assert read_texts("#commands dt") == ["smaller", "replay", "run again"]
