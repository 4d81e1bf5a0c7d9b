"""brownout test: searches the user's program for bugs caused by power cuts and lost links."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..util.operating_system import require_linux
from ..util.outputs import write_output
from ..util.plurals import format_count
from .common import (
    TimeParamType,
    json_option,
    parse_positive_duration,
    parse_seed_range,
    plain_option,
    warn_of_idle_options,
)
from .explore import (
    choose_exit_code,
    exploration_to_json,
    format_progress_note,
    print_exploration_result,
    rerun_seed,
    warn_if_nondeterministic,
)
from .printing import print_json, rich_console
from .progress import LiveProgress
from .run import out_option, run_on_virtual_boards

if TYPE_CHECKING:
    from ..subjects.programs.scaffold import MaelstromTestSettings

DEFAULT_SEEDS = "1..200"
WIRE_FORMATS = ("lines", "maelstrom")
MAELSTROM_FAULTS = ("partition", "kill", "none")


@click.command()
@click.option(
    "--bin",
    "program",
    required=True,
    metavar="COMMAND",
    help='The command that starts the program: ./my-raft, or "node raft.js".',
)
@click.option(
    "--workload",
    "-w",
    default="lin-kv",
    show_default=True,
    help="What the clients request, and so how the answers are checked. `lin-kv` reads, writes and compares-and-sets "
    "keys, which must behave like a single copy. docs/reference/workloads.md lists the others.",
)
@click.option(
    "--speaks",
    type=click.Choice(WIRE_FORMATS),
    default=WIRE_FORMATS[0],
    show_default=True,
    help="The format that the program reads and writes: Brownout's own JSON `lines`, or Maelstrom's messages.",
)
@click.option(
    "--faults",
    "--nemesis",
    type=click.Choice(MAELSTROM_FAULTS),
    multiple=True,
    help="For Maelstrom nodes: `partition` splits the network, `kill` cuts the power of nodes, and `none` injects no "
    "faults. May be repeated. The default is `partition` if there are several nodes.",
)
@click.option(
    "--time-limit",
    metavar="TIME",
    help="How long Maelstrom nodes run before the final checks begin, such as 90s; 30s by default.",
)
@click.option(
    "--rate",
    type=click.FloatRange(0, 1000, min_open=True),
    help="Requests per second to Maelstrom nodes, 30 by default.",
)
@click.option(
    "--concurrency",
    metavar="N|Nn",
    help="The number of clients for Maelstrom nodes, at most 31; 2n means two per node. Up to 128 spare clients help "
    "to keep up --rate while these are stuck waiting for answers.",
)
@click.option(
    "--latency",
    type=TimeParamType(0, 10_000, "ms"),
    help="The delay of each message between Maelstrom nodes, such as 20ms; 0 by default. A plain number is in ms.",
)
@click.option(
    "--topology",
    help="For Maelstrom's workload `broadcast`: how the nodes are arranged as neighbours, such as `grid` (the "
    "default), `line`, `tree2` to `tree4` (a tree with that many children per node), or `total` (all are "
    "neighbours).",
)
@click.option(
    "--consistency",
    "--consistency-models",
    metavar="LEVEL",
    help="For Maelstrom nodes: the guarantee to check. For transactions it is an isolation level, "
    "`strict-serializable` by default. For sets and counters it is `eventual` (the default), or `strong`, with "
    "which a read must include everything acknowledged before it began.",
)
@click.option(
    "--availability",
    metavar="SHARE",
    help="For Maelstrom nodes: the share of requests that must succeed at the first node asked, from 0 (the default) "
    "to 1. `total` means 1.",
)
@click.option(
    "--voters",
    "--node-count",
    type=click.IntRange(1, 60),
    default=5,
    show_default=True,
    help="The number of boards for Maelstrom nodes. For other programs it is an upper limit, at most 16: with 5, each "
    "seed picks 3 to 5 boards.",
)
@click.option(
    "--seeds", help=f"The seeds to try: A..B or A-B. The default is {DEFAULT_SEEDS}, or 1 for Maelstrom nodes."
)
@click.option(
    "--jobs",
    type=click.IntRange(1, 1024),
    help="Processes for simulated runs, by default one per core.",
)
@out_option
@plain_option
@json_option
def test(
    program: str,
    workload: str,
    speaks: str,
    voters: int,
    seeds: str | None,
    jobs: int | None,
    folder: Path,
    as_json: bool,
    **of_maelstrom: Any,
) -> int:
    """Explore a replica program, with no campaign.

    A replica program is one node of a distributed system, in any language, that talks through its standard input and
    output (docs/guides/programs.md). The command runs it on simulated boards under power cuts, network faults and load,
    which vary with each seed. It stops when a seed fails a check, and prints how to repeat that run.

    The campaign that it generates is saved in --out.

    With --speaks maelstrom, the program is an unmodified node for Maelstrom, Jepsen's workbench for distributed
    systems. It runs in real time on virtual boards, once per seed, even after a seed has failed a check.
    """
    from .. import UsageError, load_campaign, load_rig
    from ..protocols.programs.command import MAELSTROM, Program
    from ..protocols.programs.maelstrom import OPERATION_FORMATS
    from ..search.explore import explore_seeds
    from ..subjects.programs.scaffold import maelstrom_campaign_text, program_campaign_text

    try:
        argv = shlex.split(program)
    except ValueError as error:
        raise UsageError(f"--bin: {error}") from None
    maelstrom_options = {name: value for name, value in of_maelstrom.items() if value not in (None, ())}
    if maelstrom_options and speaks == WIRE_FORMATS[0]:
        option = f"--{next(iter(maelstrom_options)).replace('_', '-')}"
        raise UsageError(f"{option}: needs --speaks maelstrom; otherwise each seed picks load and faults of every kind")
    if not argv:
        raise UsageError("--bin: empty; give the command that starts the program")
    if (start_error := Program(tuple(argv), str(Path.cwd())).start_error) is not None:
        raise UsageError(f"--bin: {start_error}")
    if speaks == MAELSTROM:
        require_linux("`--speaks maelstrom`")
        warn_of_idle_options(["jobs"], "Maelstrom nodes run in real time, one run after the other")
    if speaks == MAELSTROM and workload not in OPERATION_FORMATS:
        raise UsageError(
            f"--workload: {workload!r} is not a supported Maelstrom workload; allowed: {', '.join(OPERATION_FORMATS)}"
        )
    name = Path(argv[-1]).stem
    campaign_file = folder / f"{name}.toml"
    folder.mkdir(parents=True, exist_ok=True)
    if speaks != WIRE_FORMATS[0]:
        write_output(
            campaign_file,
            maelstrom_campaign_text(
                name, argv, workload, Path.cwd(), _parse_maelstrom_options(workload, voters, maelstrom_options)
            ),
        )
        single_seed = None if seeds else "1"
        return run_on_virtual_boards(str(campaign_file), seed=single_seed, seeds=seeds, folder=folder, as_json=as_json)
    write_output(campaign_file, program_campaign_text(name, argv, workload, folder=Path.cwd(), voter_count=voters))
    campaign, rig = load_campaign(str(campaign_file)), load_rig("sim")
    first_seed, last_seed = parse_seed_range(seeds or DEFAULT_SEEDS)
    try:
        with LiveProgress() as progress:
            result = explore_seeds(
                campaign,
                range(first_seed, last_seed + 1),
                rig,
                jobs=jobs,
                check_repeatability=True,
                progress=lambda result: progress(
                    f"test {name}", result.tried, last_seed - first_seed + 1, format_progress_note(result)
                ),
            )
    except UsageError as error:
        raise UsageError(f"{error}\nif it is a Maelstrom node, add --speaks maelstrom") from None
    if as_json:
        print_json(exploration_to_json(result, str(campaign_file), "sim"))
        return choose_exit_code(result)
    if not result.violations:
        print_exploration_result(result, str(campaign_file), "sim")
        verdict = "unknown" if result.errors or result.ended == "interrupted" else result.verdict
        rich_console().print(f"{verdict.upper()} ({name}, {format_count(result.tried, 'seed')} of {campaign_file})")
        return choose_exit_code(result)
    warn_if_nondeterministic(result)
    seed = result.violations[0].seed
    rich_console().print(f"seed {seed} found a violation, after {format_count(result.tried, 'seed')}; running it again")
    return rerun_seed(campaign, rig, seed, folder, as_json)


def _parse_maelstrom_options(workload: str, voter_count: int, options: dict[str, Any]) -> MaelstromTestSettings:
    """options: only those that the user set."""
    from .. import UsageError
    from ..consistency.workloads import MODELS
    from ..protocols.programs.maelstrom import TOPOLOGIES
    from ..subjects.programs.scaffold import MAX_CLIENTS, MaelstromTestSettings

    def option_error(name: str, allowed: str) -> UsageError:
        return UsageError(f"--{name}: {options[name]!r}; allowed: {allowed}")

    for name, choices in (("topology", TOPOLOGIES), ("consistency", MODELS[workload].levels)):
        if name in options and options[name] not in choices:
            raise option_error(name, ", ".join(choices) or f"nothing, since {workload} has no levels")
    concurrency_match = re.fullmatch(r"([0-9]{1,4})(n?)", options.get("concurrency", "0"))
    client_count = int(concurrency_match[1]) * (voter_count if concurrency_match[2] else 1) if concurrency_match else 0
    if "concurrency" in options and not 1 <= client_count <= MAX_CLIENTS:
        raise option_error("concurrency", f"1 to {MAX_CLIENTS} clients in all, such as 10, or 2n for two per node")
    availability = options.get("availability", "0")
    if not re.fullmatch(r"total|1(\.0*)?|0(\.[0-9]*)?|\.[0-9]+", availability):
        raise option_error("availability", "a share from 0 to 1, or total")
    faults = options.get("faults", MAELSTROM_FAULTS[:1] if voter_count > 1 else ())  # a single node has no link to cut
    return MaelstromTestSettings(
        voters=voter_count,
        faults=() if "none" in faults else tuple(dict.fromkeys(faults)),
        duration_s=parse_positive_duration(options["time_limit"])
        if "time_limit" in options
        else MaelstromTestSettings.duration_s,
        rate=options.get("rate", MaelstromTestSettings.rate),
        clients=client_count,
        latency_ms=options.get("latency", MaelstromTestSettings.latency_ms),
        topology=options.get("topology", MaelstromTestSettings.topology),
        consistency=options.get("consistency", ""),
        availability=1.0 if availability == "total" else float(availability),
    )
