"""What is built for a board: the modules it needs, compiled, the same bytes each time, and errors with their place."""

from __future__ import annotations

import ast
import dataclasses
import functools
import hashlib
import re
import shutil
from pathlib import Path
from typing import Any

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.errors import UsageError
from brownout.hardware.flashing import syntax
from brownout.hardware.flashing.build import FirmwareFile, _cache_folder, _strip_modules_cached, build_firmware
from brownout.hardware.flashing.strip_schema import SCHEMA_KINDS, strip_row_names, strip_schemas
from brownout.protocols.registry import DEFAULT_PROTOCOLS, PROTOCOLS
from brownout.util import resources
from brownout_node.core import codec, schema, work


@pytest.fixture
def empty_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty cache of its own."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache" / "brownout" / "mpy"


@pytest.fixture
def firmware_copy(tmp_path: Path) -> Path:
    """A copy of the firmware that may be changed."""
    folder = tmp_path / "firmware"
    shutil.copytree(
        resources.firmware_package_directory(), folder / "brownout_node", ignore=shutil.ignore_patterns("__pycache__")
    )
    for name in ("boot.py", "main.py"):
        shutil.copy(resources.firmware_directory() / name, folder)
    return folder


@pytest.mark.rest
@pytest.mark.parametrize("model_name", resources.toml_names_in(resources.board_models_directory()))
def test_build_includes_only_port_of_model(model_name: str) -> None:
    model = load_board_model(model_name)
    firmware = build_firmware(model)
    paths = [file.path for file in firmware.files]
    assert paths == sorted(paths)
    assert {"boot.py", "main.py", "brownout_node/core/vote.mpy", "brownout_node/storage/journal.mpy"} <= set(paths)
    platforms = {
        load_board_model(other).platform for other in resources.toml_names_in(resources.board_models_directory())
    }
    ports = {path for path in paths if path.startswith("brownout_node/ports/")}
    assert {f"brownout_node/ports/{port}.mpy" for port in ("__init__", "common", model.platform)} <= ports
    assert ports.isdisjoint(f"brownout_node/ports/{port}.mpy" for port in platforms - {model.platform})
    for file in firmware.files:
        assert file.sha256 == hashlib.sha256(file.data).hexdigest()
        assert file.data[:2] == b"M\x06" or file.path in ("boot.py", "main.py")


def built_core_modules(*protocols: str, **options: object) -> set[str]:
    """Nothing is stripped: that takes seconds, and changes no file's name."""
    firmware = build_firmware(load_board_model("virtual"), protocols=protocols, unstripped=True, **options)
    core = "brownout_node/core/"
    return {file.path.removeprefix(core).removesuffix(".mpy") for file in firmware.files if file.path.startswith(core)}


def test_build_includes_protocols_and_their_imports() -> None:
    base_modules = {
        "__init__",
        "codec",
        "config",
        "errors",
        "boot_code",
        "options",
        "node",
        "step",
        "schema",
        "clock",
        "prng",
        "recorder",
    }
    table_modules = {"table", "journal_register"}
    assert built_core_modules() == base_modules
    assert built_core_modules("membership") == base_modules | {"membership"}
    vote_modules = {"vote", "register", "reads", "catchup", "attendance"}
    assert built_core_modules("vote") == base_modules | vote_modules | table_modules
    assert built_core_modules("gossip") == base_modules | {"gossip", "repair", "table"}
    assert built_core_modules(
        "mine", custom_protocols={"mine.py": "from .register import Register\n"}
    ) == base_modules | {"mine", "register"}


def test_firmware_hash_matches_board_algorithm() -> None:
    firmware = build_firmware(load_board_model("virtual"))
    digest = hashlib.sha256()
    for file in firmware.files:
        digest.update(file.path.encode() + b"\0" + bytes.fromhex(file.sha256)[:8])
    assert firmware.hash == digest.hexdigest()[:16]


@pytest.mark.rest
def test_build_is_reproducible_across_paths_and_caches(firmware_copy: Path, empty_cache: Path) -> None:
    model = load_board_model("virtual")
    first = build_firmware(model)
    assert len(list(empty_cache.glob("*.mpy"))) > 20
    assert build_firmware(model) == first
    shutil.rmtree(empty_cache)
    assert build_firmware(model, firmware_copy) == first
    shutil.rmtree(empty_cache)
    empty_cache.write_text("no folder can be made here")
    assert build_firmware(model) == first


@pytest.mark.rest
def test_damaged_cache_entry_is_rebuilt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _strip_modules_cached.cache_clear()
    first = build_firmware(load_board_model("virtual"), protocols=["membership"])
    intact_entries = {path.name: path.read_bytes() for path in _cache_folder().glob("*.cbor")}
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    _cache_folder().mkdir(parents=True)
    for name, data in intact_entries.items():
        (_cache_folder() / name).write_bytes(data[: len(data) // 2])
    _strip_modules_cached.cache_clear()
    assert build_firmware(load_board_model("virtual"), protocols=["membership"]).files == first.files
    (rebuilt,) = [name for name, data in intact_entries.items() if (_cache_folder() / name).read_bytes() == data]
    assert rebuilt


@pytest.mark.rest
def test_only_changed_module_is_recompiled(firmware_copy: Path, empty_cache: Path) -> None:
    model = load_board_model("virtual")
    before = build_firmware(model, firmware_copy, protocols=["membership"])
    cached_count = len(list(empty_cache.glob("*.mpy")))
    step_file = firmware_copy / "brownout_node" / "core" / "step.py"
    step_file.write_text(step_file.read_text().replace("return True", "return 1"))
    after = build_firmware(model, firmware_copy, protocols=["membership"])
    assert len(list(empty_cache.glob("*.mpy"))) == cached_count + 1
    changed = [file.path for file, old in zip(after.files, before.files, strict=True) if file != old]
    assert changed == ["brownout_node/core/step.mpy"]
    assert after.hash != before.hash


def test_compiled_module_embeds_its_board_path() -> None:
    for file in build_firmware(load_board_model("virtual")).files:
        if file.path.endswith(".mpy"):
            assert file.path.encode() in file.data
            assert file.path.replace(".mpy", ".py").encode() not in file.data.replace(file.path.encode(), b"")


def test_compile_error_names_module_and_clears_cache(firmware_copy: Path, empty_cache: Path) -> None:
    module = firmware_copy / "brownout_node" / "core" / "mine.py"
    module.write_text("def f(:\n")
    with pytest.raises(UsageError, match=r"core/mine\.py: does not compile for MicroPython: (.|\n)*line 1"):
        build_firmware(load_board_model("virtual"), firmware_copy, protocols=["mine"])
    assert syntax.parse_module.cache_info().currsize == 0


def test_non_firmware_folder_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"boot\.py: cannot be read: No such file"):
        build_firmware(load_board_model("virtual"), tmp_path)


def test_schema_rows_lose_unused_field_names() -> None:
    source = (
        b'PING = 16\nVOTE = 48\n_REPORT = "height:u view:u"\nOPTIONS = "delay_ms:400:10:60000"\n'
        b'HEADER = "version:u kind:u"\n'
        b"MESSAGES = (\n    # probe:u\n"
        b'    (PING, "ping", "probe:u updates:[uuu]8"),\n    (\n        VOTE,\n        "vote",\n        "height:u"\n'
        b'        " value:b",\n    ),\n)\nEVENTS = ((99, "told", _REPORT), (98, "heard", "value_id:d"))\n'
        b'OPERATIONS = (\n    (1, "put"),\n)\nVOTES = (("told", "decision", "height", "", "view"),)\nLAST = 7\n'
    )
    slim_source = strip_row_names(source, ("value",))
    namespace: dict[str, object] = {}
    exec(slim_source, namespace)
    assert namespace["MESSAGES"] == ((16, "", ":u :[uuu]8"), (48, "", ":u value:b"))
    assert namespace["EVENTS"] == ((99, "", ":u :u"), (98, "", ":d"))
    assert (namespace["HEADER"], namespace["OPTIONS"], namespace["OPERATIONS"]) == (
        ":u :u",
        "delay_ms:400:10:60000",
        (),
    )
    assert namespace["VOTES"] == (), "only hosts read them"
    assert slim_source.split(b"\n").index(b"LAST = 7") == source.split(b"\n").index(b"LAST = 7")
    exec(strip_row_names(source, (), range(16, 32)), namespace)
    assert namespace["MESSAGES"] == ((48, "", ":u :b"),)


def test_slim_schema_keeps_field_types() -> None:
    source = (resources.firmware_package_directory() / "core" / "schema.py").read_bytes()
    namespace: dict[str, Any] = {}
    exec(strip_row_names(source), namespace)
    for table in ("MESSAGES", "EVENTS"):
        full_types = [
            (kind, [field.split(":")[1] for field in fields.split()]) for kind, _, fields in getattr(schema, table)
        ]
        assert full_types == [
            (kind, [field.split(":")[1] for field in fields.split()]) for kind, _, fields in namespace[table]
        ]
    constants = {name: value for name, value in vars(schema).items() if isinstance(value, int)}
    assert constants == {name: namespace[name] for name in constants}


def test_chained_constants_are_kept() -> None:
    schema_name, name, namespace = "brownout_node/core/schema.py", "brownout_node/core/mine.py", {}
    source = b'ITEM = SHOUT = 200\nMESSAGES = ((ITEM, "item", "item:u"),)\nkinds = (ITEM, SHOUT)\n'
    files = resources.firmware_files(resources.firmware_package_directory())
    exec(strip_schemas({schema_name: files[schema_name].read_bytes(), name: source})[name], namespace)
    assert namespace["kinds"] == (200, 200)


def test_schema_rows_become_one_searchable_string() -> None:
    names = [f"brownout_node/{name}.py" for name in ("core/schema", "core/work", "transport/serial")]
    names += [f"brownout_node/core/{name}.py" for name in DEFAULT_PROTOCOLS]
    files = resources.firmware_files(resources.firmware_package_directory())
    modules = {name: files[name].read_bytes() for name in names}
    slim_modules = strip_schemas(modules)
    for name, rows in zip(names[:2], (schema.MESSAGES, work.MESSAGES), strict=True):
        (text,) = re.findall(rb'^MESSAGES = "(.*)"$', slim_modules[name], re.MULTILINE)
        assert text.count(b":") == len(rows)
        for kind, _, fields in rows:
            assert codec._types(text.decode(), kind) == codec._types(rows, kind) == codec._strip_field_names(fields)
        assert codec._types(text.decode(), 9) is codec._types(rows, 9) is None
    assert b"EVENTS = " not in slim_modules[names[2]], "a number is no table: it stands where it is used"


def test_unused_vote_messages_are_stripped() -> None:
    source = (resources.firmware_package_directory() / "core" / "schema.py").read_bytes()
    namespace: dict[str, Any] = {}
    exec(strip_row_names(source, (), SCHEMA_KINDS["vote"]), namespace)
    kinds = {row[0] for row in (*namespace["MESSAGES"], *namespace["EVENTS"])}
    assert kinds.isdisjoint(SCHEMA_KINDS["vote"])
    assert {schema.PING, schema.RUMOUR, schema.COMMAND, schema.BOOT, schema.MERGED} <= kinds


def test_constants_are_inlined_unless_imported() -> None:
    modules = {
        "brownout_node/core/schema.py": b'PING = 16\nALL = -1\nKEPT = 5\nEVENTS = ((PING, "ping", "probe:u"),)\n',
        "brownout_node/core/own.py": (
            b"from . import schema\nfrom .other import LEAST\nfrom .schema import KEPT\nTURN = 3\nCOUNT = 0\nMOST = 4\n"
            b"\ndef turn(to):\n    global COUNT\n    COUNT += 1\n"
            b"    return to - schema.ALL, TURN, schema.PING, LEAST, KEPT\n"
        ),
        "brownout_node/core/other.py": b"from . import own\nLEAST = 9\nMOST = 7\n\ndef most():\n    return own.MOST\n",
    }
    slim_modules = strip_schemas(modules)
    assert slim_modules["brownout_node/core/schema.py"] == b'\n\n\nEVENTS = " 16:u "\n'
    slim_source = slim_modules["brownout_node/core/own.py"].decode()
    assert "return to - -1, 3, 16, LEAST, 5" in slim_source and "KEPT" not in slim_source
    assert "TURN = 3" not in slim_source and "MOST = 4" in slim_source and "COUNT += 1" in slim_source
    assert slim_modules["brownout_node/core/other.py"] == modules["brownout_node/core/other.py"]
    assert [text.count(b"\n") for text in slim_modules.values()] == [text.count(b"\n") for text in modules.values()]


def test_constants_used_by_scripts_are_kept() -> None:
    modules = {"brownout_node/core/schema.py": b"PING = 16\nACK = 18\n"}
    assert strip_schemas(modules, [b"print(schema.ACK)"]) == {"brownout_node/core/schema.py": b"\nACK = 18\n"}


@functools.cache
def original_and_slim_modules() -> tuple[dict[str, bytes], dict[str, bytes]]:
    """All that there is for boards, as it is and slimmed."""
    files = resources.firmware_files(resources.firmware_package_directory())
    texts = {name: file.read_bytes() for name, file in files.items()}
    return texts, strip_schemas(texts)


@pytest.mark.rest
@pytest.mark.parametrize("protocol", sorted(PROTOCOLS))
def test_slim_module_references_no_removed_constant(protocol: str) -> None:
    original_modules, slim_modules = original_and_slim_modules()
    removed_names = set(
        re.findall(rb"^([A-Z][A-Z0-9_]*) = ", original_modules[f"brownout_node/core/{protocol}.py"], re.M)
    )
    slim_source = slim_modules[f"brownout_node/core/{protocol}.py"]
    removed_names -= set(re.findall(rb"^([A-Z][A-Z0-9_]*) = ", slim_source, re.M))
    referenced_names = {node.id.encode() for node in ast.walk(ast.parse(slim_source)) if isinstance(node, ast.Name)}
    assert not removed_names & referenced_names


def test_slim_modules_use_no_removed_schema_names() -> None:
    _, slim_modules = original_and_slim_modules()
    for text in slim_modules.values():
        attributes = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Attribute)]
        schema_attributes = {
            node.attr for node in attributes if isinstance(node.value, ast.Name) and node.value.id == "schema"
        }
        assert schema_attributes <= {"MESSAGES", "EVENTS", "HEADER", "EVENT_HEADER", "BATCH"}


FAILING_PROTOCOL = """
def fail():
    raise ValueError
"""


@pytest.mark.rest
def test_build_without_line_numbers_is_smaller_and_keeps_what_users_added() -> None:
    firmware = build_firmware(load_board_model("esp32"), None, {"mine.py": FAILING_PROTOCOL}, ("vote", "mine"))
    certificate = FirmwareFile("brownout_node.der", b"added later", "")
    firmware = dataclasses.replace(firmware, files=(*firmware.files, certificate))
    sizes = {file.path: len(file.data) for file in firmware.files}
    smaller_sizes = {file.path: len(file.data) for file in firmware.without_line_numbers().files}
    assert smaller_sizes.keys() == sizes.keys()
    assert smaller_sizes["brownout_node/core/vote.mpy"] < 0.95 * sizes["brownout_node/core/vote.mpy"]
    for path in ("brownout_node/core/mine.mpy", "main.py", certificate.path):
        assert smaller_sizes[path] == sizes[path]


@pytest.mark.rest
def test_build_without_line_numbers_keeps_asserts(firmware_copy: Path) -> None:
    with (firmware_copy / "brownout_node/core/vote.py").open("a", encoding="utf-8") as file:
        file.write("assert PROTOCOL, 'the text of an assertion'\n")
    firmware = build_firmware(load_board_model("esp32"), firmware_copy, protocols=("vote",), line_numbers=False)
    assert any(b"the text of an assertion" in file.data for file in firmware.files)
