"""Adds to click's `--help`: commands in groups, and examples for each command.

tests/unit/cli/test_help.py runs the examples, or at least parses them. This module also suggests the right command when
a user guesses a name that does not exist. Must not import the code that does a command's work.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping, Sequence

import click

from ..util.misspelling import find_intended_name
from .printing import echo_line

# Command -> example arguments. `*` is a shell wildcard for the timestamp at the start of a run's folder name.
EXAMPLES: dict[str, tuple[str, ...]] = {
    "demo": ("", "--live"),
    "run": (
        "blackout --rig sim --seed 7",
        "my.toml --rig rig.toml",
        "outage --rig virtual",
        'demo --rig rig.toml --where "esp32 and wifi"',
    ),
    "sweep": (
        "demo --set campaign.voters=3,5 --set timing.gossip_fanout=1,2 --seeds 1-6",
        "spread-under-loss --rig sim --rig virtual",
    ),
    "campaign list": ("",),
    "campaign show": ("split-brain", "my.toml"),
    "watch": ("", "runs/*-demo-1 --once"),
    "serve": ("", "runs --port 8600", "--rig lab --control"),
    "heal": ("", "--rig lab"),
    "runs": ("", "--by-campaign", "--verdict invalid --since 12h"),
    "check": ("runs/*-demo-1", "history.edn --model cas-register", "gate.log --model console"),
    "report": ("runs/*-demo-1", "runs/*-demo-1 --format md"),
    "compare": ("", "runs/* --by timing.gossip_period_ms", "before after --fail-above 20%"),
    "replay": ("runs/*-demo-1", "runs/*-demo-1 --board b1 --until 2.5s"),
    "export": ("runs/*-demo-1 --format csv", "runs/*-demo-1 --format test --time-limit 90s"),
    "bundle": ("runs/*-demo-1",),
    "power-cuts": ("firmware.uf2", "firmware.elf --depth 2", "app.py --image RPI_PICO.uf2"),
    "explore": ("split-brain --seeds 1-20", "demo --time-limit 8h --all"),
    "exhaustive": ("--depth 6", "--losses 2"),
    "sag": ("only-copy --boards b2 --trials 24",),
    "test": ("--bin ./my-raft --workload lin-kv", '--bin "node counter.js" --workload g-counter --seeds 1-50'),
    "shrink": ("runs/*-demo-1 --time-limit 90s", "runs/*-demo-1 --verify 10 --rig virtual"),
    "calibrate": ("runs/*-demo-1 --out calibrated.toml",),
    "lab up": ("", "--boards 3 --serial-only b3"),
    "lab status": ("",),
    "lab down": ("",),
    "flash": ("", "b1 b2", '--rig rig.toml --where "esp32 and wifi"'),
    "power on": ("b1", "all"),
    "power off": ("b1", "--where serial"),
    "power cycle": ("b1 b2 --for 500ms",),
    "power reset": ("b1",),
    "power state": ("all",),
    "request": ("b1 put colour red", "all read colour", "b1 set_schedule s 06:00 --campaign valves.toml"),
    "link cut": ("b1 b2", "b1"),
    "link isolate": ("b1", "--where wifi"),
    "link split": ("b1,b2 b3,b4,b5",),
    "link one-way": ("--from b1 --to b2,b3",),
    "link loss": ("b1 --percent 10",),
    "link delay": ("b1 --by 250ms",),
    "link clear": ("",),
    "link counts": ("",),
    "console": ("b1", 'b1 --exec "import os; print(os.uname())"'),
    "backup": ("--out saved", "--boards b1,b2 --out saved"),
    "restore": ("saved", "saved --boards b2"),
    "rig list": ("",),
    "rig show": ("virtual", 'rig.toml --where "pico-w or esp32"'),
    "rig new": ("", "--wifi home"),
    "rig doctor": ("virtual", "rig.toml"),
    "rig discover": ("rig.toml",),
    "rig setup": ("rig.toml",),
    "rig setup-gateway": ("--dry-run", "shelf-1 --rig rig.toml"),
    "rig qualify": ("rig.toml",),
    "rig lock": ('--purpose "overnight runs" --for 10h', "--wait"),
    "rig unlock": ("",),
    "rig who": ("",),
    "rig set-aside": ('b7 --why "loose cable"',),
    "rig take-back": ("b7",),
    "chip write": ("firmware.bin b1=/dev/ttyUSB0 --chip esp32",),
    "chip journal": ("firmware.bin --out with-journal.bin",),
    "chip uf2": ("firmware.uf2",),
    "chip pack": ("b1.littlefs --chip rp2040 --address 0x10100000 --out b1.uf2",),
    "new protocol": ("tally", "tally --language rust"),
    "new example": ("raft", "raft --bug votes-twice --out broken"),
    "new power-cuts": ("", "--out harness"),
    "new server": ("", "--out cluster"),
    "new outage": ("--rig rig.toml", '--rig rig.toml --works "^sent "'),
    "benchmark": ("", "journal sim"),
    "completion": ("", "zsh"),
}


def iter_leaf_commands(
    command: click.Command, parent_names: tuple[str, ...] = ()
) -> Iterator[tuple[str, click.Command]]:
    """Yields (full name, command) for every visible leaf command in the tree that starts at `command`."""
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            yield from iter_leaf_commands(subcommand, (*parent_names, name))
    elif not command.hidden:
        yield " ".join(parent_names), command


def add_examples(name: str, command: click.Command) -> None:
    """Puts the examples right after the first paragraph of each command's help."""
    for full_name, leaf_command in iter_leaf_commands(command, (name,)):
        if full_name in EXAMPLES:
            lines = (f"  brownout {full_name} {example}".rstrip() for example in EXAMPLES[full_name])
            examples = "\n".join(("\b", "Examples:", *lines))
            summary, _, details = inspect.cleandoc(leaf_command.help or "").partition("\n\n")
            leaf_command.help = f"{summary}\n\n{examples}\n\n{details}".rstrip()


def write_command_sections(sections: Mapping[str, Sequence[click.Command]], formatter: click.HelpFormatter) -> None:
    """Puts each section's heading on the line of its first command, so that the list fits a small terminal."""
    rows = []
    for heading, commands in sections.items():
        for index, command in enumerate(commands):
            rows.append((f"{'' if index else heading:12}{command.name}", command.get_short_help_str(60)))
    formatter.write_paragraph()
    with formatter.indentation():
        formatter.write_dl(rows)


# Guessed command -> what to type instead. {rest} is replaced by the arguments that followed the guess.
GUESSED_COMMAND_HINTS = {
    "list": "`brownout runs` lists what was run, `brownout campaign list` the campaigns, `brownout rig list` the rigs",
    "ls": "`brownout runs` lists what was run, `brownout campaign list` the campaigns, `brownout rig list` the rigs",
    "status": "`brownout lab status` shows the virtual lab, `brownout power state all` a rig's boards",
    "logs": "`brownout console{rest}` shows a board's output; a run keeps it in serial/BOARD.log",
    "show": "`brownout campaign show{rest}` shows a campaign, `brownout rig show{rest}` a rig, `brownout report` a run",
    "init": "`brownout rig new` writes a rig file for your boards, `brownout new protocol NAME` a protocol",
    "stop": "Ctrl-C stops a run, `brownout lab down` the virtual lab; `brownout heal` undoes what a killed run left",
}


def handle_guessed_command(group: click.Group, context: click.Context, args: Sequence[str]) -> None:
    """Handles `help COMMAND`, and rejects a name in GUESSED_COMMAND_HINTS with a hint. Ignores other names."""
    name, *rest = args
    if name == "help":
        command: click.Command = group
        for arg in rest:
            subcommand = command.get_command(context, arg) if isinstance(command, click.Group) else None
            if subcommand is None:
                raise click.UsageError(f"no such command: {' '.join(rest)}", context)
            context = click.Context(subcommand, parent=context, info_name=arg)
            command = subcommand
        echo_line(command.get_help(context))
        context.exit()
    if name in GUESSED_COMMAND_HINTS:
        hint = GUESSED_COMMAND_HINTS[name].format(rest="".join(f" {arg}" for arg in rest))
        raise click.UsageError(f"no such command: {name}. {hint}", context)


def keep_only_likely_suggestion(error: click.ClickException) -> None:
    """For an unknown option or command, click suggests all that look similar. Keeps only one that was misspelt."""
    typed = getattr(error, "option_name", None) or getattr(error, "command_name", None)
    if typed and (possibilities := getattr(error, "possibilities", None)):
        intended = find_intended_name(typed, possibilities)
        vars(error)["possibilities"] = [intended] if intended else None


def list_options_if_none_is_likely(error: click.ClickException) -> str:
    """For an unknown option that is no misspelling, a line with those that the command has. Otherwise empty."""
    if not isinstance(error, click.NoSuchOption) or error.possibilities or error.ctx is None:
        return ""
    options = [one for one in error.ctx.command.params if isinstance(one, click.Option) and not one.hidden]
    return f"The command has {', '.join(max(one.opts, key=len) for one in options)}.\n" if options else ""
