"""What boards of a later release send: fields and kinds unknown here are left out and counted, never a crash."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import cbor2
import pytest
from brownout.config.rig.boards import load_board_model
from brownout.errors import RigError
from brownout.hardware.flashing import next_release
from brownout.hardware.flashing.build import build_firmware
from brownout.labs.simulated.runs import Simulated
from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError
from cluster import CLUSTER_ID, Cluster
from hypothesis import given, settings
from hypothesis import strategies as st

CBOR_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**60), 2**60) | st.text(max_size=8) | st.binary(max_size=8),
    lambda inner: st.lists(inner, max_size=4),
    max_leaves=8,
)
PING_FIELDS = (7, [(2, 0, 1)])


def encode_ping(*extra_fields: object, kind: int = schema.PING, sequence: int = 1) -> bytes:
    return cbor2.dumps([schema.VERSION, CLUSTER_ID, 2, 1, sequence, kind, 7, [[2, 0, 1]], *extra_fields])


@settings(max_examples=60, deadline=None)
@given(st.lists(CBOR_VALUES, max_size=4))
def test_extra_fields_are_ignored(extra_fields: list[object]) -> None:
    data = encode_ping(*extra_fields)
    _, _, _, _, kind, fields = codec.decode_message(data)
    assert (kind, fields) == (schema.PING, PING_FIELDS)
    assert codec.more_fields(data, fields) == len(extra_fields)


@settings(max_examples=120, deadline=None)
@given(st.binary(max_size=40), st.integers(0, 4))
def test_trailing_garbage_is_rejected_unless_valid_cbor(garbage: bytes, extra_field_count: int) -> None:
    data = encode_ping()
    data = bytes([data[0] + extra_field_count]) + data[1:] + garbage
    try:
        fields = codec.decode_message(data)[5]
    except MessageError:
        return
    assert fields == PING_FIELDS
    # It was CBOR to its end. A board skips a field that it does not know, and so never decodes its text.
    assert len(cbor2.loads(data, str_errors="replace")) == 8 + extra_field_count


@pytest.mark.parametrize(
    "extra_bytes",
    [
        pytest.param(b"\x9f\xff", id="indefinite"),
        pytest.param(b"\xa0", id="map"),
        pytest.param(b"\xc0\x00", id="tag"),
        pytest.param(b"\xf9\x00\x00", id="float"),
        pytest.param(b"\x81" * 300, id="deep"),
        pytest.param(b"\x9b" + b"\xff" * 8, id="endless"),
        pytest.param(b"\x43\x00", id="cut short"),
        pytest.param(b"", id="missing"),
        pytest.param(b"\x00\x00", id="one too many"),
    ],
)
def test_unsupported_extra_field_is_rejected(extra_bytes: bytes) -> None:
    data = encode_ping()
    with pytest.raises(MessageError):
        codec.decode_message(bytes([data[0] + 1]) + data[1:] + extra_bytes)


def test_too_many_or_few_fields_are_rejected() -> None:
    for data in (encode_ping(1, 2, 3, 4, 5), cbor2.dumps([schema.VERSION, CLUSTER_ID, 2, 1, 1, schema.PING, 7])):
        with pytest.raises(MessageError):
            codec.decode_message(data)


def test_board_accepts_and_counts_newer_messages() -> None:
    cluster = Cluster()
    node = cluster.node(1)
    ack_count_before = len([sent for sent in cluster.sent if sent.source == 1 and sent.kind == schema.ACK])
    for sequence in range(1, 6):
        cluster.receive(2, 1, encode_ping(sequence, "next", sequence=sequence))
    cluster.receive(2, 1, encode_ping(kind=199))  # a kind that this release's schema lacks
    assert (node.newer, node.rejected) == (5, 1)
    reports = [event.fields for event in cluster.find_events("newer")]
    assert [report["count"] for report in reports] == [1, 2, 4]
    assert reports[0] == {"source": 2, "kind": schema.PING, "count": 1}
    assert len([sent for sent in cluster.sent if sent.source == 1 and sent.kind == schema.ACK]) == ack_count_before + 5
    assert any("unknown kind 199" in event.fields["reason"] for event in cluster.find_events("rejected"))


def test_simulated_next_release_matches_real_encoding(tmp_path: Path) -> None:
    """The changed codec, run as a module of its own, makes the bytes that convert_to_next_format makes."""
    folder = next_release.write_next_release(tmp_path / "next")
    text = (folder / "brownout_node" / "core" / "codec.py").read_text()
    module: dict[str, object] = {"__name__": "brownout_node.core.next_codec", "__package__": "brownout_node.core"}
    exec(compile(text, "next_codec.py", "exec"), module)
    encode = module["encode_message"]
    arguments = (CLUSTER_ID, 2, 1, 9, schema.PING, PING_FIELDS)
    assert encode(*arguments) == next_release.convert_to_next_format(codec.encode_message(*arguments))  # type: ignore[operator]


@pytest.mark.rest
def test_next_release_builds_different_firmware(tmp_path: Path) -> None:
    model = load_board_model("virtual")
    folder = next_release.write_next_release(tmp_path / "next")
    current_build, next_build = (build_firmware(model, source, protocols=["membership"]) for source in (None, folder))
    changed_paths = {path for path in current_build.hashes if current_build.hashes[path] != next_build.hashes[path]}
    # The recorder's objects are nodes too: a field more in one may move the short names of both.
    changed_paths.discard("brownout_node/core/recorder.mpy")
    assert changed_paths == {f"brownout_node/core/{name}.mpy" for name in ("codec", "node", "schema")}
    assert current_build.hash != next_build.hash
    (folder / "brownout_node" / "core" / "codec.py").write_text("")
    with pytest.raises(RigError, match="cannot build the next release"):
        next_release.write_next_release(tmp_path / "again", folder)


@pytest.mark.rest
def test_rolling_upgrade_is_valid(simulated_run: Callable[..., Simulated]) -> None:
    run = simulated_run("rolling-upgrade")
    assert run.verdict == "valid"
    firmware_hashes_by_board: dict[str, set[str]] = {}
    for event in run.history.events:
        if event.kind == "boot":
            firmware_hashes_by_board.setdefault(event.board, set()).add(event.fields["firmware"])
    upgraded = {board for board, hashes in firmware_hashes_by_board.items() if len(hashes) == 2}
    assert upgraded == {"b1", "b2", "b3"}
    reporting_boards = {
        event.board for event in run.history.events if event.kind == "newer" and event.fields["count"] >= 64
    }
    assert reporting_boards == {"b1", "b2", "b3", "b4", "b5"}
