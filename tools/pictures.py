"""Takes the manual's pictures, in light and dark, and the README's sample output from real runs: part of `make docs`.

    python tools/pictures.py [--runs FOLDER]
    python tools/pictures.py --night RUN        only the charts of a night, from the folder of a finished run
    python tools/pictures.py --demo             only the demo's pictures, and its screen in the README
    python tools/pictures.py --story            only the counterexample of the first tutorial; needs no Chromium
    python tools/pictures.py --tutorial         only the tutorial's tables of studies, and their charts; likewise

It needs Chromium and a quiet machine, and about ten minutes. With --runs, the runs are kept there and used again, which
helps when only a page's style changes. It fails if a run does not end with the verdict that its picture is to show.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import pty
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from brownout.output.report import study_tables
from brownout.util import resources
from reference import DOCS

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tests" / "support"))

from browser import Browser  # noqa: E402

PICTURES_FOLDER = DOCS / "pictures"
TUTORIAL_STUDIES = {  # picture -> the options with which it sweeps the tutorial's campaign
    "fan-out": "--set campaign.voters=4,8,16 --set timing.gossip_fanout=1,2,3",
    "two-rigs": "--set campaign.voters=4,8,16 --set timing.gossip_fanout=1 --rig sim --rig virtual --seeds 1-6",
}
TABULATED_STUDIES = ("fan-out", "catch-up-by-fault")  # the tutorial quotes their tables beside their charts
BROWNOUT = (sys.executable, "-m", "brownout")
PAGE_WIDTH, PIXELS_PER_POINT, WEBP_QUALITY = 900, 1.5, 65
MARGIN, MAX_HEIGHT = 8, 900
# Left out, to keep the pictures small and free of this machine's paths.
OMITTED_PARTS = "p.about, #bug ~ .broken, #commands, #waits, #waits + figure, #lanes, .save"
DEMO_SECTION = re.compile(r"(<!-- demo: [^>]*>\n).*?(<!-- /demo -->)", re.DOTALL)
STORY_SECTION = re.compile(r"(<!-- story: [^>]*>\n).*?(<!-- /story -->)", re.DOTALL)
STORY_COLUMNS = 120
TERMINAL_CODE = re.compile(r"\x1b\[[\d;?]*[A-Za-z]|\r")
NEXT_FRAMES = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"

# A log of numbers in one sector. Its bug: when the sector is full, it erases the only copy.
ONE_SECTOR_PROGRAM = """
import struct, sys
with open(sys.argv[1], "r+b", buffering=0) as flash:
    records = [record for record in struct.iter_unpack("<II", flash.read(256)) if record != (2**32 - 1,) * 2]
    count = max((number for number, inverse in records if number ^ inverse == 2**32 - 1), default=0)
    if count:
        print("found count", count)
    slot = len(records)
    for count in range(count + 1, count + 41):
        print("saving count", count)
        if slot == 32:
            slot = flash.seek(0)
            flash.write(b"\\xff" * 256)
        flash.seek(8 * slot)
        flash.write(struct.pack("<II", count, count ^ 2**32 - 1))
        slot += 1
        print("promised count", count)
"""


def run_once(folder: Path, expected_exit_code: int, *args: str) -> Path:
    """Runs a command in this folder, unless its run is already there, and returns the run's report."""
    if not any(folder.glob("runs/*/report.html")):
        folder.mkdir(parents=True, exist_ok=True)
        exit_code = subprocess.run([*BROWNOUT, *args, "--plain"], cwd=folder, check=False).returncode
        if exit_code != expected_exit_code:
            sys.exit(f"brownout {shlex.join(args)}: exit code {exit_code}, and not {expected_exit_code}")
    return max(folder.glob("runs/*/report.html"))


def run_raft_with_bug(folder: Path) -> Path:
    if not (folder / "raft").exists():
        folder.mkdir(parents=True, exist_ok=True)
        new_example = ("new", "example", "raft", "--bug", "older-term-committed")
        subprocess.run([*BROWNOUT, *new_example], cwd=folder, check=True)
    return run_once(folder, 1, "run", "raft/figure-8.toml", "--rig", "sim", "--seed", "1")


def search_one_sector_program(folder: Path) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "counter.py").write_text(ONE_SECTOR_PROGRAM, encoding="utf-8")
    command = f"{shlex.quote(sys.executable)} -ISu counter.py {{flash}}"
    return run_once(folder, 1, "power-cuts", "--run", command, "--flash", "1k", "--sector", "256")


@contextmanager
def serve_runs(runs_folder: Path) -> Iterator[str]:
    """Yields the address of the live page."""
    with subprocess.Popen(
        [*BROWNOUT, "serve", runs_folder, "--port", "0"], stdout=subprocess.PIPE, encoding="utf-8"
    ) as server:
        try:
            assert server.stdout is not None
            yield server.stdout.readline().split()[1]
        finally:
            server.terminate()


def save_pictures(browser: Browser, name: str, first_selector: str, last_selector: str) -> None:
    """Saves the open page, from the top of one element to the bottom of another, in both themes."""
    style = json.dumps(f"<style>{OMITTED_PARTS} {{ display: none !important }}</style>")
    browser.evaluate(f"document.head.insertAdjacentHTML('beforeend', {style})")
    for theme in ("light", "dark"):
        browser.set_dark_mode(theme == "dark")
        browser.evaluate(NEXT_FRAMES)
        top, bottom = (
            browser.evaluate(f"document.querySelector({selector!r}).getBoundingClientRect().{edge} + scrollY")
            for selector, edge in ((first_selector, "top"), (last_selector, "bottom"))
        )
        top = max(0, top - MARGIN)
        bottom = min(bottom, top + MAX_HEIGHT)
        clip = {"x": 0, "y": top, "width": PAGE_WIDTH, "height": bottom + MARGIN - top, "scale": PIXELS_PER_POINT}
        screenshot = browser.send_command("Page.captureScreenshot", format="webp", quality=WEBP_QUALITY, clip=clip)
        path = PICTURES_FOLDER / f"{name}-{theme}.webp"
        path.write_bytes(base64.b64decode(screenshot["data"]))
        print(f"wrote {path.relative_to(ROOT)}")


def write_demo_output_to_readme(run_folder: Path) -> None:
    """Quotes the screen of the run that the demo's picture shows, up to its verdict."""
    lines = quote_until_verdict(capture_terminal("check", str(run_folder), folder=run_folder), "VALID")
    readme = ROOT / "README.md"
    text = DEMO_SECTION.sub(lambda match: f"{match[1]}```text\n{lines}```\n{match[2]}", readme.read_text("utf-8"))
    readme.write_text(text, encoding="utf-8")


def quote_until_verdict(lines: list[str], verdict: str) -> str:
    end = next((number for number, line in enumerate(lines, 1) if line.startswith(f"{verdict} ")), None)
    if end is None:
        sys.exit(f"a run of the README has not ended {verdict}")
    return "".join(f"{line.rstrip()}\n" for line in lines[:end])


def capture_terminal(*args: str, folder: Path) -> list[str]:
    """The lines that a command prints for a person. Into a pipe, it would print others."""
    reader, terminal = pty.openpty()
    environment = {**os.environ, "COLUMNS": str(STORY_COLUMNS), "TERM": "xterm"}
    output = b""
    with subprocess.Popen([*BROWNOUT, *args], cwd=folder, env=environment, stdout=terminal, stderr=subprocess.DEVNULL):
        os.close(terminal)
        with suppress(OSError):  # that is how a terminal ends
            while chunk := os.read(reader, 4096):
                output += chunk
    os.close(reader)
    return TERMINAL_CODE.sub("", output.decode()).splitlines()


def write_story_to_tutorial(folder: Path) -> None:
    """Runs the tutorial's own commands that plant a bug and catch it, and quotes the screen up to the verdict."""
    page = DOCS / "tutorials" / "start.md"
    text = page.read_text("utf-8")
    commands = text.partition("## Catch a bug")[2].partition("```sh minutes\n")[2].partition("```")[0]
    *planting, catching = commands.splitlines()
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    script = "\n".join([f'brownout() {{ {shlex.join(BROWNOUT)} "$@"; }}', *planting])
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
    story = quote_until_verdict(capture_terminal(*shlex.split(catching)[1:], folder=folder), "INVALID")
    page.write_text(STORY_SECTION.sub(lambda match: f"{match[1]}```text\n{story}```\n{match[2]}", text), "utf-8")


def replace_table(page: Path, output: str) -> None:
    """Puts the table with which a study's output begins in place of the page's table with the same title."""
    table = output.partition("\n\n")[0] + "\n"
    title = re.escape(table.partition("\n")[0])
    text, count = re.subn(rf"(?m)^{title}\n(?:[^`\n].*\n)+", lambda _match: table, page.read_text(encoding="utf-8"))
    if count != 1:
        sys.exit(f"{page.name} has {count} tables with the title of this one:\n{table}")
    page.write_text(text, encoding="utf-8")


def write_studies(runs_folder: Path, names: Iterable[str]) -> None:
    """Saves the first chart of each study, and its table if the tutorial has that, both from one `sweep`."""
    campaign, tutorial = runs_folder / "gossip.toml", DOCS / "tutorials/measure-convergence.md"
    campaign_text = tutorial.read_text(encoding="utf-8").partition("file=gossip.toml\n")[2].partition("```")[0]
    campaign.write_text(campaign_text, encoding="utf-8")
    for name in names:
        folder = runs_folder / name
        args = [str(campaign), *TUTORIAL_STUDIES[name].split()] if name in TUTORIAL_STUDIES else [name]
        output = subprocess.check_output([*BROWNOUT, "sweep", *args, "--out", folder], encoding="utf-8")
        if name in TABULATED_STUDIES:
            replace_table(tutorial, output)
        metrics = study_tables.list_answer_metrics(json.loads((folder / "study.json").read_text(encoding="utf-8")))
        shutil.copy(folder / "charts" / f"{metrics[0]}.svg", PICTURES_FOLDER / f"{name}.svg")
    partition_chart = runs_folder / "catch-up-by-fault" / "charts" / "store_catch_up_after_split_ms.svg"
    shutil.copy(partition_chart, PICTURES_FOLDER / "catch-up-after-partition.svg")


def prepare_window(browser: Browser) -> None:
    browser.send_command(
        "Emulation.setDeviceMetricsOverride", width=PAGE_WIDTH, height=2400, deviceScaleFactor=1, mobile=False
    )
    browser.send_command("Emulation.setScrollbarsHidden", hidden=True)


def take_picture_of_night(run_folder: Path, profile: Path) -> None:
    """A night takes too long to be run for its picture."""
    subprocess.run([*BROWNOUT, "report", run_folder], check=True)
    with Browser(profile) as browser:
        prepare_window(browser)
        browser.open((run_folder / "report.html").as_uri())
        save_pictures(browser, "night", ".verdict", "#recovery-parts")


def take_pictures_of_demo(runs_folder: Path, profile: Path) -> None:
    demo_report = run_once(runs_folder / "demo", 0, "demo")
    write_demo_output_to_readme(demo_report.parent)
    with Browser(profile) as browser:
        prepare_window(browser)
        browser.open(demo_report.as_uri())
        save_pictures(browser, "demo", ".verdict", "#convergence ~ figure")
        with serve_runs(demo_report.parent.parent) as address:
            browser.open(f"{address.rstrip('/')}/run/{demo_report.parent.name}")
            browser.wait_until("document.querySelector('#room .node') && picture.curves.size >= 20")
            save_pictures(browser, "live", ".room", ".replicas .strip")


def take_pictures(runs_folder: Path, profile: Path) -> None:
    take_pictures_of_demo(runs_folder, profile)
    write_story_to_tutorial(runs_folder / "story")
    raft_report = run_raft_with_bug(runs_folder / "raft")
    search_report = search_one_sector_program(runs_folder / "search")
    PICTURES_FOLDER.mkdir(exist_ok=True)
    write_studies(runs_folder, [*resources.bundled_studies(), *TUTORIAL_STUDIES])
    with Browser(profile) as browser:
        prepare_window(browser)
        browser.open(raft_report.as_uri())
        save_pictures(browser, "report", ".verdict", "#bug")
        browser.open(search_report.as_uri())
        save_pictures(browser, "power-cuts", ".verdict", "#writes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=Path, help="keep the runs in this folder, and use those that it has")
    parser.add_argument("--night", type=Path, help="take only the picture of a night, from this run's folder")
    parser.add_argument("--story", action="store_true", help="write only the first tutorial's counterexample")
    parser.add_argument("--demo", action="store_true", help="take only the demo's pictures, and quote its screen")
    parser.add_argument("--tutorial", action="store_true", help="write only the tutorial's studies: tables and charts")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        if options.story:
            write_story_to_tutorial(Path(folder) / "story")
        elif options.tutorial:
            write_studies((options.runs or Path(folder)).resolve(), TABULATED_STUDIES)
        elif options.demo:
            take_pictures_of_demo((options.runs or Path(folder)).resolve(), Path(folder) / "browser")
        elif options.night:
            take_picture_of_night(options.night.resolve(), Path(folder) / "browser")
        else:
            take_pictures((options.runs or Path(folder)).resolve(), Path(folder) / "browser")


if __name__ == "__main__":
    main()
