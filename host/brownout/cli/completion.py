"""brownout completion: Tab completion for commands, options, campaigns and rigs. Click generates the scripts."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

import click

from ..errors import UsageError
from .printing import say

SHELLS = ("bash", "zsh", "fish")
ASKED_BY = "_BROWNOUT_COMPLETE"  # the environment variable that asks click for completions
# `compdef` exists only after zsh's completion system has been initialised.
BEGIN_ZSH = "(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }\n"


@click.command()
@click.argument("shell", type=click.Choice(SHELLS), required=False)
@click.option("--show", is_flag=True, help="Print the script instead of installing it.")
@click.pass_context
def completion(context: click.Context, shell: str | None, show: bool) -> None:
    """Install shell completion.

    SHELL defaults to your current shell. Completion takes effect in new terminals.
    """
    name = shell or Path(os.environ.get("SHELL", "")).name
    if name not in SHELLS:
        raise UsageError(f"completion: cannot detect your shell, so name it; allowed: {', '.join(SHELLS)}")
    text = script(context.find_root().command, name)
    if show:
        say(text)
        return
    for path in install(name, text):
        say(f"written   {path}")


def script(command: click.Command, shell: str) -> str:
    from click.shell_completion import get_completion_class

    kind = get_completion_class(shell)
    assert kind is not None
    text = kind(command, {}, "brownout", ASKED_BY).source()
    return BEGIN_ZSH + text if shell == "zsh" else text


def install(shell: str, text: str) -> list[Path]:
    """Installs the script and returns the files written. bash and zsh need a line in their rc file; fish does not."""
    home = Path.home()
    if shell == "fish":
        config = Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config")
        return [_written(config / "fish" / "completions" / "brownout.fish", text)]
    data = Path(os.environ.get("XDG_DATA_HOME") or home / ".local" / "share")
    path = _written(data / "brownout" / f"completion.{shell}", text)
    start = home / ".bashrc" if shell == "bash" else Path(os.environ.get("ZDOTDIR") or home) / ".zshrc"
    line = f". {shlex.quote(str(path))}"
    before = start.read_text(encoding="utf-8") if start.exists() else ""
    if line in before.splitlines():
        return [path]
    with start.open("a", encoding="utf-8") as file:
        file.write(f"{'' if before.endswith(chr(10)) or not before else chr(10)}{line}\n")
    return [path, start]


def _written(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    return path
