"""brownout completion: Tab completion for commands, options, campaigns and rigs. Click generates the scripts."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

import click

from ..errors import UsageError
from ..util.outputs import write_output
from .printing import echo_line

SHELLS = ("bash", "zsh", "fish")
COMPLETION_VARIABLE = "_BROWNOUT_COMPLETE"  # the environment variable that asks click for completions
# `compdef` exists only after zsh's completion system has been initialised.
ZSH_PREAMBLE = "(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }\n"


@click.command()
@click.argument("shell", type=click.Choice(SHELLS), required=False)
@click.option("--show", is_flag=True, help="Print the script instead of installing it.")
@click.pass_context
def completion(context: click.Context, shell: str | None, show: bool) -> None:
    """Install shell completion.

    By default the shell is the one in the environment variable SHELL. For bash and zsh, the command adds a line to
    .bashrc or .zshrc. Completion takes effect in new terminals.
    """
    shell_name = shell or Path(os.environ.get("SHELL", "")).name
    if shell_name not in SHELLS:
        raise UsageError(f"completion: cannot detect your shell, so name it; allowed: {', '.join(SHELLS)}")
    script = completion_script(context.find_root().command, shell_name)
    if show:
        echo_line(script)
        return
    for path in install_script(shell_name, script):
        echo_line(f"written   {path}")


def completion_script(command: click.Command, shell: str) -> str:
    from click.shell_completion import get_completion_class

    completion_class = get_completion_class(shell)
    assert completion_class is not None
    text = completion_class(command, {}, "brownout", COMPLETION_VARIABLE).source()
    return ZSH_PREAMBLE + text if shell == "zsh" else text


def install_script(shell: str, script: str) -> list[Path]:
    """Installs the script and returns the files written. bash and zsh need a line in their rc file; fish does not."""
    home = Path.home()
    if shell == "fish":
        config_home = Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config")
        return [_write_script(config_home / "fish" / "completions" / "brownout.fish", script)]
    data_home = Path(os.environ.get("XDG_DATA_HOME") or home / ".local" / "share")
    path = _write_script(data_home / "brownout" / f"completion.{shell}", script)
    rc_file = home / ".bashrc" if shell == "bash" else Path(os.environ.get("ZDOTDIR") or home) / ".zshrc"
    source_line = f". {shlex.quote(str(path))}"
    rc_text = rc_file.read_text(encoding="utf-8") if rc_file.exists() else ""
    if source_line in rc_text.splitlines():
        return [path]
    with rc_file.open("a", encoding="utf-8") as file:
        file.write(f"{'' if rc_text.endswith(chr(10)) or not rc_text else chr(10)}{source_line}\n")
    return [path, rc_file]


def _write_script(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    write_output(path, text)
    return path
