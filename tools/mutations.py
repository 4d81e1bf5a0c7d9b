"""Makes mechanical mutations of the protocols, drawn at random, and says which of them a run catches.

    python tools/mutations.py [--draw 1] [--count 150] [--seeds 20] [--only NUMBER ..]

A mutation turns one comparison or drops one statement. It is caught if the protocol's shipped campaign with seed 1, or
one of the first seeds of `explore`, is `invalid`. Many mutations break no guarantee, so a person has to read the
survivors; this prints each with its line. Each runs in a process of its own, on a copy of the firmware.
"""

from __future__ import annotations

import argparse
import ast
import os
import resource
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
FIRMWARE_FOLDER = ROOT / "firmware"
CAMPAIGN_BY_CORE_FILE = {
    **dict.fromkeys(("gossip", "repair"), "demo gossip"),
    "register": "demo",
    "catchup": "demo wiped-voter",  # only a board that has lost its journal runs all of it
    "vote": "demo wiped-voter stake",  # and only `stake` gives voters other weights than 1
    "membership": "minority-down",
}
# The others have their folder's name. `commit` ships one for each of its modes.
CAMPAIGN_BY_FOLDER = {"recovery": "disaster", "hand_over": "hand-over", "commit": "commit commit-non-blocking"}
TURNED = {"Lt": ">=", "LtE": ">", "Gt": "<=", "GtE": "<", "Eq": "!=", "NotEq": "=="}
TURNED |= {"In": "not in", "NotIn": "in", "Is": "is not", "IsNot": "is"}
DROPPED_STATEMENTS = (ast.Expr, ast.Assign, ast.AugAssign, ast.Delete, ast.Return, ast.Break, ast.Continue)
MAX_PROCESSOR_S = 120  # the simulator ends an endless loop of a board, so beyond this Brownout itself hangs


class Mutation(NamedTuple):
    """Replaces the text from `start` to `end`, which are (line, byte in the line)."""

    file: Path
    campaign: str
    start: tuple[int, int]
    end: tuple[int, int]
    text: str

    def apply(self, source: bytes) -> bytes:
        lines = source.splitlines(keepends=True)
        first, last = (len(b"".join(lines[: line - 1])) + column for line, column in (self.start, self.end))
        return source[:first] + self.text.encode() + source[last:]

    def describe(self) -> str:
        line = (FIRMWARE_FOLDER / self.file).read_text(encoding="utf-8").splitlines()[self.start[0] - 1].strip()
        return f"{self.file.name}:{self.start[0]} {'drop' if self.text == 'pass' else repr(self.text.strip())}: {line}"


def protocol_files() -> Iterator[tuple[Path, str]]:
    """(file, campaign). The adversary is test equipment, and promises nothing."""
    for name, campaign in CAMPAIGN_BY_CORE_FILE.items():
        yield Path("brownout_node", "core", f"{name}.py"), campaign
    for path in sorted(FIRMWARE_FOLDER.glob("protocols/*/*.py")):
        folder = path.parent.name
        if folder != "adversary" and not path.name.startswith(("check_", "test_")):
            yield path.relative_to(FIRMWARE_FOLDER), CAMPAIGN_BY_FOLDER.get(folder, folder)


def find_mutations(file: Path, campaign: str) -> Iterator[Mutation]:
    tree = ast.parse((FIRMWARE_FOLDER / file).read_bytes())
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)):
        for node in ast.walk(function):
            if isinstance(node, ast.Compare):
                left, right, text = node.left, node.comparators[0], f" {TURNED[type(node.ops[0]).__name__]} "
                gap = (left.end_lineno or 0, left.end_col_offset or 0), (right.lineno, right.col_offset)
                if gap[0][0] == gap[1][0] and gap[1][1] - gap[0][1] in range(3, len(text) + 5):
                    yield Mutation(file, campaign, *gap, text)
            elif isinstance(node, DROPPED_STATEMENTS) and not (
                isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)  # a docstring
            ):
                end = node.end_lineno or 0, node.end_col_offset or 0
                yield Mutation(file, campaign, (node.lineno, node.col_offset), end, "pass")


def compiles(mutation: Mutation) -> bool:
    try:
        ast.parse(mutation.apply((FIRMWARE_FOLDER / mutation.file).read_bytes()))
    except SyntaxError:  # a bracket stood beside the comparison
        return False
    return True


def draw_mutations(draw: int, count: int) -> list[Mutation]:
    mutations = sorted({mutation for row in protocol_files() for mutation in find_mutations(*row)})
    Random(f"mutations {draw}").shuffle(mutations)
    return list(filter(compiles, mutations[: 2 * count]))[:count]


def hunt(campaign_name: str, seed_count: int) -> str:
    """Runs in the mutation's own process. Returns how it was caught, or "survived"."""
    from brownout import load_campaign, load_rig, plan, simulate
    from brownout.errors import RigError
    from brownout.search.one_seed import try_seed

    campaign, rig = load_campaign(campaign_name), load_rig("sim")
    try:
        found = simulate(plan(campaign, rig, 1), rig, traced=False).found
    except RigError:
        found = []
    if names := [check.name for check in found if check.verdict == "invalid"]:
        return f"campaign {','.join(names)}"
    for seed in range(1, seed_count + 1):
        if (result := try_seed(campaign, rig, seed)).is_violation:
            return f"explore seed {seed}: {result.detail[:60]}"
    return "survived" if found and all(check.verdict == "valid" for check in found) else "survived as unknown"


def try_mutation(mutation: Mutation, folder: Path, seed_count: int) -> str:
    path = folder / mutation.file
    source = path.read_bytes()
    path.write_bytes(mutation.apply(source))
    try:
        return hunt_in_copy(folder, mutation.campaign, seed_count)
    finally:
        path.write_bytes(source)
        for compiled in path.parent.glob(f"__pycache__/{path.stem}.*"):
            compiled.unlink()  # it has the same size and second as the next version may have


def hunt_in_copy(folder: Path, campaigns: str, seed_count: int) -> str:
    process = subprocess.run(
        [sys.executable, __file__, "--hunt", campaigns, str(seed_count)],
        env={**os.environ, "PYTHONPATH": f"{folder}{os.pathsep}{ROOT / 'host'}"},
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    if process.returncode < 0:
        return "hung"
    return process.stdout.strip() if process.returncode == 0 else f"error {process.stderr.strip().splitlines()[-1]}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--draw", type=int, default=1, help="another number draws other mutations")
    parser.add_argument("--count", type=int, default=150)
    parser.add_argument("--seeds", type=int, default=20, help="of `explore`, for each mutation")
    parser.add_argument("--only", type=int, nargs="+", metavar="NUMBER", help="as in the first column")
    arguments = parser.parse_args()
    outcomes: Counter[str] = Counter()
    with tempfile.TemporaryDirectory(prefix="mutations-") as directory:
        folder = Path(shutil.copytree(FIRMWARE_FOLDER, Path(directory, "firmware")))
        for number, mutation in enumerate(draw_mutations(arguments.draw, arguments.count), 1):
            if not arguments.only or number in arguments.only:
                outcome = try_mutation(mutation, folder, arguments.seeds)
                outcomes[outcome.split()[0]] += 1
                print(f"{number:3} {outcome} | {mutation.describe()}", flush=True)
    print(", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common()))
    return 0


if __name__ == "__main__":
    if sys.argv[1:2] == ["--hunt"]:
        resource.setrlimit(resource.RLIMIT_CPU, (MAX_PROCESSOR_S, MAX_PROCESSOR_S))
        for name in sys.argv[2].split():
            if not (found_by := hunt(name, int(sys.argv[3]))).startswith("survived"):
                break
        print(found_by)
    else:
        sys.exit(main())
