"""The long acceptance test: runs every bundled campaign with several seeds on one rig, and prints a line for each.

    python tools/campaigns.py --seeds 1 2 3 4 5 [--only blackout split-brain] [--rig virtual] [--out runs]
    python tools/campaigns.py --bench ...      runs the main ones on temporary benches of network namespaces; needs root
    python tools/campaigns.py --replay ...     replays each run of the main ones, and removes those that were faithful

Exits with 1 if any run does not have the verdict that its campaign expects (valid, or a violation) or, with --replay,
if a replay is not faithful. It must leave verdicts to the checkers.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from brownout.cli.benchmarks.workbench import temporary_namespace_bench
from brownout.config.campaign import file
from brownout.config.rig.file import Rig, load_rig
from brownout.errors import RigError
from brownout.runner import run
from brownout.util import resources

MAIN_CAMPAIGNS = (
    "blackout", "broker-loss", "demo", "flapping-power", "mixed-serial", "proposer-kill", "roaming", "split-brain",
    "torn-write", "wiped-voter", "fifty-boards", "minority-down",
)  # fmt: skip


def run_campaign(name: str, rig: Rig, seed: int, runs_folder: Path, should_replay: bool) -> bool:
    """Runs one campaign and prints its line. Returns whether the result was as expected."""
    started_s = time.monotonic()
    campaign = file.load_campaign(name)
    try:
        result = run(campaign, rig, seed, runs_folder)
        verdict, folder = result.verdict, str(result.folder)
        is_as_expected = campaign.came_true(result.document)
        reasons = [check["detail"] for check in result.document["checks"] if check["verdict"] != "valid"]
    except RigError as error:
        verdict, folder, reasons, is_as_expected = "rig failure", "", [str(error)], False
    print(f"{name:16} seed {seed:3}  {verdict:12} {time.monotonic() - started_s:6.1f} s  {folder}", flush=True)
    for reason in reasons:
        print(f"{'':16}   {reason}", flush=True)
    return verify_replay(folder) if should_replay and folder else is_as_expected


def verify_replay(folder: str) -> bool:
    """Replays a run. Removes its folder if the replay was faithful, and otherwise prints the differences."""
    command = [str(Path(sys.executable).with_name("brownout")), "replay", folder, "--plain"]
    result = subprocess.run(command, capture_output=True, encoding="utf-8", errors="replace", check=False)
    if result.returncode:
        print(result.stdout + result.stderr, flush=True)
    else:
        shutil.rmtree(folder)
    return result.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    bundled = list(resources.bundled_campaigns())
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3, 4, 5])
    parser.add_argument("--only", nargs="+", choices=bundled)
    parser.add_argument("--rig", default="virtual")
    parser.add_argument("--bench", action="store_true", help="instead of a rig")
    parser.add_argument("--replay", action="store_true")
    parser.add_argument("--out", type=Path, default=Path("runs"))
    arguments = parser.parse_args()
    names = arguments.only or (MAIN_CAMPAIGNS if arguments.bench or arguments.replay else bundled)
    outcomes = []

    def run_campaigns(names: list[str], rig: Rig) -> None:
        for name in names:
            outcomes.extend(run_campaign(name, rig, seed, arguments.out, arguments.replay) for seed in arguments.seeds)

    if arguments.bench:
        signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))  # so that benches are taken down
        large_campaigns = [name for name in names if name == "fifty-boards"]
        for selected, board_count, gateway_count in (
            ([name for name in names if name not in large_campaigns], 7, 2),
            (large_campaigns, 50, 4),
        ):
            if selected:
                with temporary_namespace_bench(
                    [f"b{number}" for number in range(1, board_count + 1)], gateway_count
                ) as rig:
                    run_campaigns(selected, rig)
    else:
        run_campaigns(names, load_rig(arguments.rig))
    print(f"{sum(outcomes)} as expected, {len(outcomes) - sum(outcomes)} not")
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
