"""Every page in a real browser, as a file and served: it says what the command line says, and can be used anywhere."""

import csv
import json
import re
import shutil
import signal
import subprocess
import unicodedata
from collections import Counter
from itertools import product
from pathlib import Path
from urllib.parse import unquote, urlsplit
from xml.etree import ElementTree

import pytest
from brownout.output.report.convergence import format_time
from cli_runner import run_brownout
from drawn_metrics import assert_numbers_agree
from page_samples import create_page_samples, simulate, stop_midway, write_campaign
from served_pages import send_http_request, serve_runs
from small_campaign import write_small_campaign

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("chromium")]

PHONE_PX, DESKTOP_PX = 390, 1280
NEXT_FRAMES = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => setTimeout(done, 20))))"
CUT_OFF_PARTS = """[
    ...[...document.querySelectorAll('html, .wide:not(:has(> .matrix))')]
        .filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => box.ariaLabel || box.tagName),
    ...[...document.querySelectorAll('figure .wide > svg text')].filter((text) => {
        const box = text.getBBox();
        return box.width && (box.x < -1 || box.x + box.width > text.ownerSVGElement.viewBox.baseVal.width + 1);
    }).map((text) => text.textContent),
]"""
LINK_TARGETS = "[...document.querySelectorAll('a[href]')].map((a) => new URL(a.getAttribute('href'), location).href)"
# A file that is saved stays in the page, and so does what is copied.
KEEP_SAVED_FILES = """window.saved = [];
    URL.createObjectURL = (blob) => { saved.push(blob); return '#'; };
    HTMLAnchorElement.prototype.click = function () { if (!this.download) HTMLElement.prototype.click.call(this); };
    Object.defineProperty(navigator, 'clipboard', { value: { writeText() {} } }); 0"""
PAPERS = {"A4": (8.27, 11.69), "Letter": (8.5, 11)}
SCREEN_STATE = """[getComputedStyle(document.body).color, document.body.offsetWidth,
    [...document.querySelectorAll('details')].map((part) => part.open)]"""
# This listener comes after those of the page.
KEEP_PRINTED_STATE = """addEventListener('beforeprint', () => {
    const canvas = document.querySelector('#diagram canvas');
    const pixels = canvas?.getContext('2d').getImageData(0, 0, 40, canvas.height).data ?? [];
    window.printed = {
        cells: [...document.querySelectorAll('td, th')].filter((cell) => cell.getClientRects().length)
            .map((cell) => cell.innerText || cell.textContent),
        folded_count: document.querySelectorAll('details:not([open])').length,
        ink: getComputedStyle(document.body).color,
        has_dark_labels: pixels.some((value, index) => index % 4 === 0 && value < 100 && pixels[index + 3] > 200),
    };
})"""
SECONDS_AS_MOMENT = re.compile(r"\b(?:at|from|until|since) \d+\.\d+ s\b(?! earlier)")


@pytest.fixture(scope="module")
def samples(tmp_path_factory):
    return create_page_samples(tmp_path_factory.mktemp("pages"))


@pytest.fixture(scope="module")
def server(samples):
    with serve_runs(samples.runs, state_dir=samples.runs.parent) as urls:
        yield urls["runs"]


def show(browser, url, width=DESKTOP_PX):
    """Opens the page, waits until it has drawn itself, and unfolds all its sections."""
    browser.open("about:blank")
    browser.open(url)
    browser.wait_until("!document.querySelector('#diagram:not([data-ready]), [data-address]:not([data-ready])')")
    if browser.evaluate("Boolean(document.querySelector('[data-address]'))"):
        browser.wait_until("/is over|newest/.test(document.querySelector('#connection').textContent)")
    browser.evaluate("document.querySelectorAll('details').forEach((part) => { part.open = true; })")
    resize(browser, width)


def resize(browser, width):
    metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
    browser.send_command("Emulation.setDeviceMetricsOverride", **metrics)
    browser.evaluate(NEXT_FRAMES)


def report_uri(folder):
    return (folder / "report.html").as_uri()


def read_text(browser, selector):
    return browser.evaluate(f"document.querySelector({json.dumps(selector)}).textContent")


def click(browser, selector):
    element = f"document.querySelector({json.dumps(selector)})"
    browser.evaluate(f"{element}.dispatchEvent(new MouseEvent('click', {{ bubbles: true, cancelable: true }}))")


def tick_and_compare(browser, server, *runs):
    browser.open(server)
    for run in runs:
        click(browser, f"[name=run][value='{run.name}']")
    click(browser, "form[action='/compare'] button")
    browser.wait_until("location.pathname === '/compare' && document.readyState === 'complete'")


def read_comparison(browser):
    return browser.evaluate("[...document.querySelectorAll('#changes, table.figures')].map((part) => part.textContent)")


def list_missing_targets(browser):
    page_url = browser.evaluate("location.href").partition("#")[0]
    ids = set(browser.evaluate("[...document.querySelectorAll('[id]')].map((element) => element.id)"))
    missing = []
    for url in set(browser.evaluate(LINK_TARGETS)):
        address, _, fragment = url.partition("#")
        if address == page_url:
            exists = not fragment or unquote(fragment) in ids
        elif url.startswith("file:"):
            exists = Path(unquote(urlsplit(url).path)).is_file()
        else:
            exists = send_http_request(address)[0] == 200
        if not exists:
            missing.append(url)
    return missing


def press_every_control(browser):
    browser.evaluate(KEEP_SAVED_FILES)
    browser.evaluate("document.querySelectorAll('button[type=button], [type=checkbox]').forEach((one) => one.click())")
    browser.wait_until("saved.length === document.querySelectorAll('.save button').length")
    browser.evaluate("document.querySelector('#theme').click()")


def list_pages(samples, server, name):
    if name == "comparison":
        return [samples.comparison.as_uri(), f"{server}compare?run={samples.short.name}&run={samples.slower.name}"]
    if name == "server":
        return [server, f"{server}compare", f"{server}live"]
    folder = getattr(samples, name)
    overviews = [] if name == "study" else [f"{server}run/{folder.name}"]
    return [report_uri(folder), f"{server}run/{folder.name}/report", *overviews]


@pytest.mark.parametrize("name", ["short", "long", "failed", "killed", "study", "comparison", "server"])
def test_page_has_no_dead_link_error_or_overflow(browser, samples, server, name):
    for url in list_pages(samples, server, name):
        show(browser, url)
        assert browser.evaluate(CUT_OFF_PARTS) == [], url
        resize(browser, PHONE_PX)
        assert browser.evaluate(CUT_OFF_PARTS) == [], url
        assert list_missing_targets(browser) == [], url
        press_every_control(browser)
        assert browser.errors == [], url


def assert_page_prints_whole(browser, url, paper, pdf):
    """Prints the page unfolded, in the dark theme."""
    browser.open("about:blank")
    browser.open(url)
    browser.wait_until("!document.querySelector('#diagram:not([data-ready]), [data-address]:not([data-ready])')")
    browser.evaluate("document.querySelectorAll('details').forEach((part) => { part.open = true; })")
    browser.evaluate(NEXT_FRAMES)
    browser.evaluate("if (document.documentElement.dataset.theme !== 'dark') document.querySelector('#theme').click()")
    browser.evaluate(KEEP_PRINTED_STATE)
    on_screen = browser.evaluate(SCREEN_STATE)
    browser.save_pdf(pdf, PAPERS[paper])
    assert browser.evaluate(SCREEN_STATE) == on_screen, url

    printed = browser.evaluate("printed")
    text = subprocess.run(["pdftotext", "-raw", pdf, "-"], capture_output=True, text=True, check=True).stdout
    text = squeeze(text)
    cells = Counter(squeeze(cell) for cell in printed["cells"] if re.search(r"\d", cell))
    assert cells and [cell for cell, count in cells.items() if text.count(cell) < count] == [], url
    assert not any(squeeze(button) in text for button in ("Light mode", "Zoom out", "Save as")), url
    assert sum(map(int, re.findall(r"\d+", printed["ink"]))) < 3 * 128, "too pale for white paper"
    if browser.evaluate("Boolean(document.querySelector('#diagram'))"):
        before_its_table = text.partition("eventsinviewasatable")[0][-150:]
        assert printed["has_dark_labels"] and re.search(r"b1b2b3.*\ds?$", before_its_table), url  # lanes and ticks


def test_folded_sections_are_not_printed(browser, samples, tmp_path):
    browser.open(report_uri(samples.short))
    folded_count = browser.evaluate("document.querySelectorAll('details:not([open])').length")
    browser.evaluate(KEEP_PRINTED_STATE)
    browser.save_pdf(tmp_path / "folded.pdf", PAPERS["A4"])
    assert browser.evaluate("printed.folded_count") == folded_count > 0


def squeeze(text):
    """A line may break anywhere, and a font may join letters."""
    return re.sub(r"\s", "", unicodedata.normalize("NFKC", text)).casefold()


@pytest.mark.needs("pdftotext")
@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("name", "paper"),
    [("comparison", "A4"), ("failed", "Letter"), *product(("short", "long", "killed", "study", "server"), PAPERS)],
)
def test_printed_page_has_each_number_of_its_tables(browser, samples, server, name, paper, tmp_path):
    for index, url in enumerate(list_pages(samples, server, name)):
        assert_page_prints_whole(browser, url, paper, tmp_path / f"{name}-{index}.pdf")


@pytest.mark.long
@pytest.mark.needs("pdftotext")
@pytest.mark.parametrize("archive", ["448302c/run-outage-1", "448302c/run-program-1", "9b73c6d/power-cuts/search"])
def test_pages_of_other_subjects_print_whole(browser, archive, tmp_path):
    shutil.unpack_archive(Path(__file__).parents[1] / "released" / "data" / f"{archive}.tar.gz", tmp_path / "stored")
    (folder,) = (tmp_path / "stored").iterdir()
    run_brownout("report", str(folder), code=0)
    assert_page_prints_whole(browser, report_uri(folder), "A4", tmp_path / f"{folder.name}.pdf")


@pytest.mark.long
@pytest.mark.needs("pdftotext")
def test_page_of_a_series_prints_whole(browser, tmp_path):
    campaign = write_small_campaign(tmp_path)
    run_brownout("run", str(campaign), "--rig", "sim", "--seeds", "1-2", folder=tmp_path)
    (page,) = tmp_path.glob("runs/*-series.html")
    assert_page_prints_whole(browser, page.as_uri(), "A4", tmp_path / "series.pdf")


@pytest.mark.long
@pytest.mark.needs("pdftotext", "micropython")
def test_page_of_outage_trials_prints_whole(browser, tmp_path):
    outages = "--outage", "power cut", "--outage", "broker restart"
    run_brownout("run", "outage", "--rig", "sim", "--seed", "1", *outages, folder=tmp_path)
    (run,) = (tmp_path / "runs").iterdir()
    assert (run / "outages").is_dir()
    assert_page_prints_whole(browser, report_uri(run), "A4", tmp_path / "trials.pdf")


def assert_page_has_stored_metrics(browser, run):
    verdict = json.loads((run / "verdict.json").read_text())
    show(browser, report_uri(run))
    assert read_text(browser, "#verdict") == verdict["verdict"]
    with (run / "faults.csv").open() as file:
        lines = {line["fault"]: line for line in csv.DictReader(file)}
    sections = browser.evaluate(
        "Object.fromEntries([...document.querySelectorAll('.faults tbody')].map((one) => [one.id, one.textContent]))"
    )
    recovered = [row for row in verdict["metrics"]["faults"] if row["states"]["recovery"] == "measured"]
    assert recovered
    for row in recovered:
        assert float(lines[row["fault"]]["recovery_ms"]) == row["recovery"]["ms"]
        assert f"recovery {format_time(row['recovery'])}" in sections[f"fault-{row['fault']}"]
    for row in verdict["metrics"]["faults"]:
        if downtime := row["during"]["outage"]["log"]:
            assert float(lines[row["fault"]]["log_downtime_ms"]) == downtime["ms"]
            assert f"log downtime {format_time(downtime)}" in sections[f"fault-{row['fault']}"]


@pytest.mark.parametrize("name", ["short", "long"])
def test_fault_sections_have_the_stored_metrics(browser, samples, name):
    assert_page_has_stored_metrics(browser, getattr(samples, name))


@pytest.mark.parametrize("seed", range(1, 9))
@pytest.mark.repeats(keep=1)
def test_drawn_runs_show_their_stored_metrics(browser, tmp_path, seed):
    campaign = write_campaign(tmp_path, "drawn", 40 + 15 * seed, 8)
    assert_page_has_stored_metrics(browser, simulate(campaign, tmp_path / "runs", seed))


def test_served_comparison_is_the_commands_with_the_older_run_as_baseline(browser, samples, server, tmp_path):
    browser.open(samples.comparison.as_uri())
    commands_result = read_comparison(browser)
    tick_and_compare(browser, server, samples.slower, samples.short)
    assert read_comparison(browser) == commands_result != []

    run_brownout("compare", str(samples.slower), str(samples.short), "--out", str(tmp_path / "swapped.html"), code=0)
    click(browser, "#swap")
    browser.wait_until("location.search.includes('swap') && document.readyState === 'complete'")
    swapped_result = read_comparison(browser)
    browser.open((tmp_path / "swapped.html").as_uri())
    assert swapped_result == read_comparison(browser) != commands_result


def test_comparison_names_its_sides_and_the_numbers_in_a_row_agree(browser, samples):
    show(browser, samples.comparison.as_uri())
    header, *rows = browser.evaluate(
        "[...document.querySelector('table.figures').rows].map((row) => [...row.cells].map((cell) => cell.textContent))"
    )
    assert [name.strip() for name in header[1:4]] == ["baseline", "candidate", "change"]
    changed_rows = [row for row in rows if row[3].endswith("%")]
    assert len(changed_rows) > 20 and any(row[3] != "0 %" for row in changed_rows)
    for row in changed_rows:
        assert_numbers_agree(row)


@pytest.mark.parametrize("width", [PHONE_PX, DESKTOP_PX])
def test_first_screen_of_a_comparison_has_the_difference_and_the_legend(browser, samples, width):
    show(browser, samples.comparison.as_uri(), width)
    assert "timing.gossip_period_ms 200 (the default) against 900" in read_text(browser, "#changes")
    assert browser.evaluate("document.querySelector('figcaption').getBoundingClientRect().bottom") < 900
    ticks = browser.evaluate(
        "[...document.querySelector('figure .wide').querySelectorAll('.grid')].map((line) => line.x1.baseVal.value)"
    )
    assert max(ticks) - min(ticks) > 0.6 * min(width, 1100)


def test_three_ticked_runs_of_one_firmware_get_the_cause(browser, samples, server):
    tick_and_compare(browser, server, samples.short, samples.slower, samples.long)
    assert "3 runs have the same firmware" in read_text(browser, "#wrong") and "--by" not in read_text(
        browser, "#wrong"
    )
    assert browser.evaluate("Boolean(document.querySelector('option[value=\"timing.gossip_period_ms\"]'))")


def test_list_stays_a_table_shows_settings_and_keeps_the_focus(browser, samples, tmp_path):
    run = Path(shutil.copytree(samples.slower, tmp_path / "runs" / "first"))
    manifest = json.loads((run / "manifest.json").read_text())
    long_names = {"campaign": "greenhouse_ventilation_night_" * 2, "firmware": "/" + "firmware_with_a_fix_" * 2}
    (run / "manifest.json").write_text(json.dumps(manifest | long_names | {"seed": 2**31}))
    with serve_runs(run.parent, state_dir=tmp_path) as urls:
        for width in (1920, 1024):
            show(browser, urls["runs"], width)
            assert browser.evaluate("document.querySelectorAll('table.stacked').length") == 0
            assert browser.evaluate(CUT_OFF_PARTS) == []
        assert "timing.gossip_period_ms=900" in read_text(browser, "#runs .campaign")

        browser.evaluate("document.querySelector('#runs a').focus()")
        shutil.copytree(samples.long, run.parent / "second")
        browser.wait_until("document.querySelectorAll('#runs tbody tr').length === 2")
        assert browser.evaluate("document.activeElement.getAttribute('href')") == "/run/first/report"


def test_compare_without_ticks_gives_a_hint_and_offers_only_settings(browser, server):
    tick_and_compare(browser, server)
    assert "Tick at least two runs" in read_text(browser, "#wrong")
    keys = browser.evaluate("[...document.querySelectorAll('[name=by] option')].map((option) => option.value)")
    assert "campaign" in keys and not any("_ns" in key for key in keys)


def test_overview_of_ended_run_counts_only_running_boards(browser, samples, server):
    """While the only fault is a power cut, the boards that run agree within a moment of each write."""
    rows = json.loads((samples.short / "verdict.json").read_text())["metrics"]["faults"]
    cuts = [row for row in rows if row["kind"] == "cut"]
    seconds = {second for row in cuts for second in range(int(row["began_s"]) + 1, int(row["released_s"]))}
    show(browser, f"{server}run/{samples.short.name}")
    browser.wait_until("picture.curves.size >= 600")
    counts = dict(browser.evaluate("[...picture.curves.values()].map((point) => [point.second, point.digests])"))
    assert len(seconds) > 10 and sum(counts[second] > 1 for second in seconds) <= 2  # a write may be on its way


def test_long_run_has_the_controls_of_a_short_run(browser, samples, server):
    show(browser, f"{server}run/{samples.long.name}/report")
    background = "getComputedStyle(document.documentElement).backgroundColor"
    light = browser.evaluate(background)
    click(browser, "#theme")
    assert browser.evaluate(background) != light
    assert browser.evaluate("document.querySelectorAll('.save button').length") >= 4
    assert send_http_request(f"{server}run/{samples.long.name}/faults.csv")[1].startswith("fault,kind,")


def test_slowest_fault_leads_to_its_events_by_one_clock(browser, samples):
    rows = json.loads((samples.short / "verdict.json").read_text())["metrics"]["faults"]
    browser.open(report_uri(samples.short))
    browser.wait_until("document.querySelector('#diagram').dataset.ready")
    click(browser, "#slowest-1 a")
    browser.wait_until("document.querySelector('tbody:target')?.checkVisibility()")
    fault = browser.evaluate("document.querySelector(':target').id.replace('fault-', '')")
    (row,) = [row for row in rows if row["fault"] == fault]
    assert browser.evaluate(f"Boolean(document.querySelector('#each-recovery a[href=\"#fault-{fault}\"]'))")
    applied = read_text(browser, ":target [data-name=applied]")

    click(browser, ":target a[data-view]")
    browser.wait_until("document.querySelector('#diagram canvas').checkVisibility()")
    browser.wait_until("document.activeElement.tagName === 'CANVAS'")
    from_s, until_s = (int(us) / 1e6 for us in browser.evaluate("diagram.dataset.view").split())
    agreed_s = row["released_s"] + row["recovery"]["ms"] / 1000
    assert row["began_s"] - 1 < from_s < row["began_s"] and agreed_s < until_s < agreed_s + 1

    first_event = read_text(browser, "#diagram tbody td")
    assert 0 <= (parse_time_of_day_s(first_event) - parse_time_of_day_s(applied) + 1) % 86400 < until_s - from_s + 1
    assert SECONDS_AS_MOMENT.findall(read_text(browser, "main")) == []


def parse_time_of_day_s(text):
    hours, minutes, seconds = text.split(":")
    return 3600 * int(hours) + 60 * int(minutes) + float(seconds)


def test_pages_follow_the_folder(browser, samples, tmp_path):
    runs = tmp_path / "runs"
    old = Path(shutil.copytree(samples.short, runs / "zz renamed"))
    killed = Path(shutil.copytree(samples.killed, runs / samples.killed.name))
    (killed / "report.html").unlink()
    names = "[...document.querySelectorAll('#runs tbody tr')].map((row) => row.dataset.run)"
    with serve_runs(runs, state_dir=tmp_path) as urls:
        browser.open(f"{urls['runs']}?find=renamed")
        assert browser.evaluate(names) == [old.name]
        browser.open(urls["runs"])
        assert browser.evaluate(names) == [killed.name, old.name]
        assert read_text(browser, "#runs .badge") == "not judged"

        # The verdict comes first, and the report some time later.
        click(browser, "[name=run]")
        run_brownout("check", str(killed), code=3)
        browser.wait_until("document.querySelector('#runs .badge').textContent === 'unknown'")
        run_brownout("report", str(killed), code=0)
        browser.wait_until("document.querySelector('#runs tbody tr').querySelector('[href$=\"/report\"]')")
        assert browser.evaluate("document.querySelector('[name=run]').checked")

        (killed / "verdict.json").unlink()
        show(browser, f"{urls['runs']}run/{killed.name}")
        assert read_text(browser, "#verdict") == "abandoned"
        run_brownout("check", str(killed), code=3)
        browser.wait_until("document.querySelector('#verdict').textContent === 'unknown'")

        show(browser, f"{urls['runs']}run/zz%20renamed")
        show(browser, urls["live"])
        assert read_text(browser, "#name") == killed.name
        shutil.rmtree(killed)
        browser.wait_until("document.querySelector('#name').textContent === 'zz renamed'")
        newest = simulate(write_small_campaign(tmp_path), runs, 1)
        browser.wait_until(f"document.querySelector('#name').textContent === '{newest.name}'")
        browser.wait_until("/no run is going on/.test(document.querySelector('#connection').textContent)")


def test_interrupted_run_does_not_blame_rig_or_campaign(browser, tmp_path):
    run = stop_midway(tmp_path / "runs", signal.SIGINT)
    run_brownout("report", str(run), code=0)
    browser.open(report_uri(run))
    text = read_text(browser, "main")
    assert read_text(browser, "#verdict") == "unknown" and "interrupted" in text
    assert "rig doctor" not in text and "duration_s" not in text


@pytest.mark.parametrize("name", ["comparison", "short"])
def test_saved_chart_stands_alone_on_white(browser, samples, name):
    browser.set_dark_mode(True)
    show(browser, samples.comparison.as_uri() if name == "comparison" else report_uri(samples.short))
    browser.evaluate(KEEP_SAVED_FILES)
    browser.evaluate("document.querySelectorAll('.save button:first-child').forEach((button) => button.click())")
    files = browser.evaluate("Promise.all(saved.map((blob) => blob.text()))")
    legends = browser.evaluate(
        "[...document.querySelectorAll('figure:has(.save)')]"
        ".map((figure) => [...figure.querySelectorAll('figcaption > span')].map((entry) => entry.textContent.trim()))"
    )
    assert any(legends)
    for file, legend in zip(files, legends, strict=True):
        sheet, title, *_ = root = ElementTree.fromstring(file)
        assert sheet.get("fill") == "#fff" and title.get("font-weight") == "600" and len(title.text) > 3
        assert all(entry in " ".join(root.itertext()) for entry in legend)
        for text in root.iter("{http://www.w3.org/2000/svg}text"):
            if colour := re.search(r"fill: rgb\((\d+), (\d+), (\d+)\)", text.get("style", "")):
                assert sum(map(int, colour.groups())) < 3 * 128, "too pale for white paper"


def test_theme_is_remembered_from_page_to_page(browser, samples, server):
    theme = "document.documentElement.dataset.theme"
    browser.open(report_uri(samples.failed))
    click(browser, "#theme")
    chosen = browser.evaluate(theme)
    browser.open(samples.comparison.as_uri())
    assert browser.evaluate(theme) == chosen
    browser.evaluate("localStorage.clear()")

    # A served report has no storage of its own.
    browser.open(server)
    click(browser, "#theme")
    chosen = browser.evaluate(theme)
    click(browser, f"[href$='{samples.failed.name}/report']")
    browser.wait_until("document.querySelector('#verdict') && document.readyState === 'complete'")
    assert browser.evaluate(theme) == chosen
    click(browser, "#theme")
    click(browser, "nav a[href='/']")
    browser.wait_until("document.querySelector('#runs')")
    browser.open(f"{server}compare")
    assert browser.evaluate(theme) not in (None, chosen)


def test_server_follows_no_link_out_of_a_run(samples, tmp_path):
    secret = tmp_path / "secret.html"
    secret.write_text(json.dumps({"verdict": "marked secret", "checks": []}))
    run = Path(shutil.copytree(samples.failed, tmp_path / "runs" / "foreign"))
    for name in ("report.html", "faults.csv", "verdict.json"):
        (run / name).unlink()
        (run / name).symlink_to(secret)
    (run / "charts").symlink_to(tmp_path)
    paths = ("report", "faults.csv", "charts/secret.html", "%2E%2E/%2E%2E/secret.html", "manifest.json")
    with serve_runs(run.parent, state_dir=tmp_path) as urls:
        assert [send_http_request(f"{urls['runs']}run/foreign/{path}")[0] for path in paths] == [404] * len(paths)
        assert "marked secret" not in send_http_request(urls["runs"])[1]
        events = send_http_request(f"{urls['runs']}run/foreign/events")[1]
        assert "is a link out of its folder" in events and "marked secret" not in events
