"""brownout serve and watch: show runs live, on a page and in the terminal."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from ..errors import UsageError
from ..util.operating_system import require_linux
from .common import PATH
from .printing import echo_line, rich_console

RUNS_FOLDER = Path("runs")
LOOPBACK = "127.0.0.1"


@contextmanager
def serve_live_page(folder: Path, enabled: bool, port: int) -> Iterator[None]:
    """If `enabled`, serves the live page for the runs that this process writes to `folder`."""
    if not enabled:
        if port:
            raise UsageError("--live-port: only with --live")
        yield
        return
    from ..output.live import require_live_extra

    require_live_extra()
    require_linux("`--live`", "`brownout serve` shows the same page")
    from ..output.live.serve import LiveServerProcess

    with LiveServerProcess(folder, LOOPBACK, port) as server:
        echo_line(f"live page {server.url}", err=True)
        yield


@click.command()
@click.argument("runs", type=PATH, default=RUNS_FOLDER)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=8600,
    show_default=True,
    help="The TCP port of the web server; 0 picks a free one.",
)
@click.option(
    "--bind",
    default=LOOPBACK,
    show_default=True,
    help="The address to listen on. The default keeps other machines out.",
)
@click.option("--rig", "rig_name", help="With --control: the rig whose power and links the page's buttons switch.")
@click.option(
    "--control", is_flag=True, help="Add buttons that switch the power and links of --rig, protected by a token."
)
def serve(runs: Path, port: int, bind: str, rig_name: str | None, control: bool) -> None:
    """Show RUNS on a live web page.

    RUNS is a folder that contains runs, by default `runs`. The page shows current and past runs, and compares groups of
    runs; /metrics has metrics for Prometheus. Ctrl-C stops the server. Brownout must be installed as `brownout[live]`.
    """
    if control != (rig_name is not None):
        raise UsageError("serve: --control and --rig must be used together; the buttons switch that rig")
    from ..output.live import require_live_extra

    require_live_extra()
    if runs.exists() and not runs.is_dir():
        raise UsageError(f"{runs}: not a folder; give the one that holds runs")
    if not runs.exists():
        echo_line(f"{runs} does not exist yet; runs will be shown as they appear", err=True)
    from ..output.live.serve import open_listening_socket
    from ..output.live.serve import serve_runs_folder as serve_page

    listener = open_listening_socket(bind, port)
    serve_page(runs, listener, rig_name, echo_line, is_terminal=sys.stdout.isatty())


@click.command()
@click.argument("run", type=PATH, default=RUNS_FOLDER)
@click.option("--once", is_flag=True, help="Show the current state and exit.")
def watch(run: Path, once: bool) -> None:
    """Follow a RUN in the terminal.

    RUN may also be a folder of runs, which means the newest in it. If the output is not a terminal, the command prints
    faults and other notable events line by line instead of redrawing its tables.
    """
    from ..history.runs import list_run_folders
    from ..output.live.terminal import watch_run as watch_in_terminal
    from ..output.live.trials import create_follower

    if not (run_folders := [run] if (run / "manifest.json").exists() else list_run_folders(run)):
        raise UsageError(f"{run}: no run to watch; give the folder of a run, or one that holds runs")
    follower = create_follower(run_folders[0])
    try:
        watch_in_terminal(follower, rich_console(), once=once)
    finally:
        follower.close()
