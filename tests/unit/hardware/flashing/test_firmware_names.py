"""Short names change what a board keeps on its heap. That they change nothing else: tests/firmware, on MicroPython."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing import build
from brownout.hardware.flashing.short_names import INTERNED_NAMES, _order_preserving_renames, shorten_names
from brownout.util import resources
from brownout.util.interpreter import require_interpreter

pytestmark = pytest.mark.rest


def firmware_sources() -> dict[str, bytes]:
    files = build._module_paths_for_model(resources.firmware_package_directory(), load_board_model("virtual"))
    return {name: file.read_bytes() for name, file in files.items()}


@pytest.fixture(scope="module")
def original_sources() -> dict[str, bytes]:
    return firmware_sources()


@pytest.fixture(scope="module")
def shortened_sources(original_sources: dict[str, bytes]) -> dict[str, bytes]:
    return shorten_names(
        original_sources, [(resources.firmware_directory() / name).read_bytes() for name in build.ENTRY_FILES]
    )


def test_shortening_preserves_line_numbers(
    original_sources: dict[str, bytes], shortened_sources: dict[str, bytes]
) -> None:
    assert shortened_sources.keys() == original_sources.keys()
    for name, text in shortened_sources.items():
        assert text.count(b"\n") == original_sources[name].count(b"\n"), name
        assert _statement_positions(text) == _statement_positions(original_sources[name]), name


def test_shortening_preserves_attribute_order(
    original_sources: dict[str, bytes], shortened_sources: dict[str, bytes]
) -> None:
    renamed_count = 0
    for name, text in original_sources.items():
        pairs = sorted(set(zip(_assigned_attributes(text), _assigned_attributes(shortened_sources[name]), strict=True)))
        new_names = [new for _, new in pairs]
        assert new_names == sorted(set(new_names)), name
        renamed_count += sum(new != old for old, new in pairs)
    assert renamed_count > 300


def _assigned_attributes(text: bytes) -> list[str]:
    """What the module puts into its objects, as often as it does."""
    return [
        node.attr
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and isinstance(node.value, ast.Name)
        and node.value.id == "self"
    ]


def test_most_short_names_are_interned_in_flash(
    original_sources: dict[str, bytes], shortened_sources: dict[str, bytes]
) -> None:
    on_heap = [
        {name for text in texts.values() for name in _identifiers(text)} - INTERNED_NAMES
        for texts in (original_sources, shortened_sources)
    ]
    assert len(on_heap[1]) < 0.41 * len(on_heap[0])


def _statement_positions(text: bytes) -> list[tuple[int, type]]:
    return [(node.lineno, type(node)) for node in ast.walk(ast.parse(text)) if isinstance(node, ast.stmt)]


def _identifiers(text: bytes) -> set[str]:
    identifiers = set()
    for node in ast.walk(ast.parse(text)):
        identifiers |= {
            str(getattr(node, key)) for key in ("arg", "attr", "name") if isinstance(getattr(node, key, None), str)
        }
    return identifiers


BASE_SOURCE = b"""
_SIZE = 4
_TABLE = {}
LIMITS = (1, 2)

class Base:
    kind = 3

    def __init__(self, weight, stored=None):
        self._own_weight = weight
        self._seen = stored
        self.total_weight = weight
        self.asked_for = 1

    def _double(self, factor):
        return self._own_weight * factor

    def told_by(self, factor):
        try:
            return self._double(factor) + _helper(factor)
        except ValueError as error:
            return str(error)

    def on_one(self):
        return 1

def _helper(number, step=1):
    return number + step + _SIZE

def named(**others):
    return others

def shown_to(board):
    return _helper(1, step=board) + named(weight=1)["weight"]
"""
DERIVED_SOURCE = b"""
from . import base
from .base import LIMITS, Base, shown_to as shown

class Derived(Base):
    def __init__(self, weight):
        super().__init__(weight, stored=7)
        self._extra = weight + 1
        self._pairs = [(left, right) for left, right in ((weight, 2),)]

    def _double(self, amount):
        return self._extra * amount

    def reached(self):
        total = self.total_weight + base.shown_to(3)
        return getattr(self, "_seen"), getattr(self, "on_" + "one")(), self._pairs, shown(2), total, LIMITS

    def asked(self):
        return [getattr(self, name) for name in "asked_for kind".split()]
"""
RADIO_SOURCE = b"""
import network

class Radio:
    def __init__(self, options):
        self.options = options
        network.WLAN(0).config(pm=options)

    def config(self):
        return self.options
"""
SCRIPT = b"""
from p.derived import Derived
one = Derived(5)
print(one.told_by(3), one.reached(), one.asked(), len(vars(one)))
"""
PACKAGE_SOURCES = {"p/__init__.py": b"", "p/base.py": BASE_SOURCE, "p/derived.py": DERIVED_SOURCE}


def run_script_with_sources(sources: dict[str, bytes], folder: Path) -> str:
    (folder / "p").mkdir(parents=True)
    for name, text in sources.items():
        (folder / name).write_bytes(text)
    result = subprocess.run(
        [sys.executable, "-c", SCRIPT], cwd=folder, capture_output=True, encoding="utf-8", check=False
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_shortening_preserves_behaviour(tmp_path: Path) -> None:
    shortened = shorten_names(PACKAGE_SOURCES, [SCRIPT])
    assert run_script_with_sources(shortened, tmp_path / "after") == run_script_with_sources(
        PACKAGE_SOURCES, tmp_path / "before"
    )
    base, derived = shortened["p/base.py"].decode(), shortened["p/derived.py"].decode()
    for kept_name in (
        "stored=None",
        "weight",
        "step=",
        "_seen",
        "error",
        "kind = 3",
        "told_by(",
        "on_one",
        "asked_for",
    ):
        assert kept_name in base, kept_name
    for removed_name in (
        "_own_weight",
        "factor",
        "number",
        "_helper",
        "_double",
        "_TABLE",
        "total_weight",
        "shown_to",
        "LIMITS",
    ):
        assert removed_name not in base + derived, removed_name
    for removed_name in ("_extra", "_pairs", "amount"):
        assert removed_name not in derived, removed_name
    assert "left" in derived, "it is no argument"


def test_hardware_api_names_are_kept() -> None:
    user_source = b"from .radio import Radio\n\ndef ask(radio):\n    return radio.config(), radio.options\n"
    shortened = shorten_names({"p/radio.py": RADIO_SOURCE, "p/user.py": user_source})
    assert b"WLAN(0).config(pm=" in shortened["p/radio.py"]
    assert b".config(), " in shortened["p/user.py"] and b".options" in shortened["p/user.py"]


def test_imported_private_function_keeps_name() -> None:
    sources = {"p/base.py": b"def _dial():\n    pass\n", "p/user.py": b"from .base import _dial\n\n_dial()\n"}
    assert shorten_names(sources) == sources


def test_dictionary_unpacking_disables_renaming() -> None:
    text = b"def f(weight):\n    return weight\n\nprint(f(**{'weight': 1}))\n"
    assert shorten_names({"p/base.py": text}) == {"p/base.py": text}


def test_unparsable_source_is_left_unchanged() -> None:
    assert shorten_names({"p/base.py": b"def f(:"}) == {"p/base.py": b"def f(:"}


def test_firmware_without_modules_has_nothing_to_shorten():
    assert shorten_names({}, [b"print(1)"]) == {}


def test_class_with_any_base_shares_no_private_name():
    """The hooks derive a class from the user's protocol, whose own private method they once replaced."""
    wrapper = b"def wrap(base):\n class Wrapped(base):\n  def __init__(self):\n   self._extra = 0\n return Wrapped\n"
    protocol = b"class Own:\n def _answer(self):\n  return 42\n def get(self):\n  return self._answer()\n"
    protocol += b"def load():\n from .a import wrap\n"
    entry = b"from brownout_node.a import wrap\nfrom brownout_node.b import Own\n"
    namespace = {}
    for text in shorten_names({"brownout_node/a.py": wrapper, "brownout_node/b.py": protocol}, [entry]).values():
        exec(text, namespace)
    assert namespace["wrap"](namespace["Own"])().get() == 42


def test_compiled_module_keeps_its_asserts(tmp_path):
    compiled = build._compile_source(Path("own.py"), b"assert 1 > 2, 'the log went back'", build.COMPILER_FLAGS)
    (tmp_path / "own.mpy").write_bytes(compiled)
    result = subprocess.run(
        [require_interpreter().path, "-c", "import own"], cwd=tmp_path, capture_output=True, text=True
    )
    assert "AssertionError: the log went back" in result.stdout + result.stderr


@pytest.mark.parametrize("count", range(1, 40))
def test_fields_between_two_short_names_get_different_names(count):
    names = [f"bad{number:02}" for number in range(count)]
    renames = _order_preserving_renames(names, ["b", "bz"], set())
    assert len(set(renames.values())) == len(renames) == count
