"""Frames on the cable: whole ones come through both ways, damaged ones are dropped, decoders never raise."""

from __future__ import annotations

import contextlib
import io

from brownout_node.transport import serial
from hypothesis import given
from hypothesis import strategies as st

payloads = st.binary(min_size=1, max_size=serial.MAX_PAYLOAD)
control_byte_payloads = st.lists(st.sampled_from([0, 1, 5, 6, 7, 0x45, 0x46, 255]), min_size=1, max_size=600).map(bytes)
console_texts = st.binary(max_size=80).map(lambda data: data.replace(b"\0", b"."))


def split_into_chunks(data: bytes, split_points: list[int]) -> list[bytes]:
    offsets = sorted({cut % (len(data) + 1) for cut in split_points})
    return [data[start:end] for start, end in zip([0, *offsets], [*offsets, len(data)], strict=True)]


def decode_chunks(decoder, chunks: list[bytes]) -> tuple[list[bytes], bytes]:
    frames, console = [], b""
    for chunk in chunks:
        for is_frame, data in decoder.feed(chunk):
            if is_frame:
                frames.append(data)
            else:
                console += data
    return frames, console + decoder.flush()


@given(payloads | control_byte_payloads)
def test_frame_to_board_avoids_console_control_bytes(payload):
    encoded = serial.encode_to_board(payload)
    assert min(encoded) >= 5
    assert encoded.count(5) == 2


@given(st.lists(payloads | control_byte_payloads, max_size=5), st.lists(st.integers(0, 10**6), max_size=8))
def test_board_decodes_frames_in_any_chunking(sent, split_points):
    stream = b"".join(map(serial.encode_to_board, sent))
    decoder = serial.BoardDecoder()
    assert [payload for chunk in split_into_chunks(stream, split_points) for payload in decoder.feed(chunk)] == sent


@given(
    st.lists(st.tuples(console_texts, payloads | control_byte_payloads), max_size=5),
    console_texts,
    st.lists(st.integers(0, 10**6), max_size=8),
)
def test_host_separates_frames_from_console_text(sent, tail, split_points):
    stream = b"".join(before + serial.encode_to_host(payload) for before, payload in sent) + tail
    decoder = serial.HostDecoder()
    frames, console = decode_chunks(decoder, split_into_chunks(stream, split_points))
    assert frames == [payload for _before, payload in sent]
    assert console == b"".join(before for before, _payload in sent) + tail
    assert decoder.damaged == 0


@given(st.binary(max_size=400), st.lists(st.integers(0, 10**6), max_size=4), payloads)
def test_decoders_resynchronize_by_second_frame(noise, split_points, payload):
    host_decoder = serial.HostDecoder()
    frames, _console = decode_chunks(
        host_decoder, split_into_chunks(noise + serial.encode_to_host(payload) * 2, split_points)
    )
    assert frames[-1:] == [payload]
    board_decoder = serial.BoardDecoder()
    chunks = split_into_chunks(noise + serial.encode_to_board(payload) * 2, split_points)
    assert [frame for chunk in chunks for frame in board_decoder.feed(chunk)][-2:] == [payload, payload]


@given(payloads, st.integers(0, 10**6), st.integers(1, 255))
def test_corrupted_frame_is_dropped_and_next_arrives(payload, offset, xor_mask):
    for encode, decoder in (
        (serial.encode_to_host, serial.HostDecoder()),
        (serial.encode_to_board, serial.BoardDecoder()),
    ):
        corrupted = bytearray(encode(payload))
        corrupted[offset % len(corrupted)] ^= xor_mask
        if bytes(corrupted) == encode(payload):
            continue
        next_payload = bytes(reversed(payload)) + b"!"
        stream = bytes(corrupted) + encode(next_payload) * 2
        frames = [frame for frame in decoder.feed(stream) if not isinstance(frame, tuple) or frame[0]]
        decoded = [frame[1] if isinstance(frame, tuple) else frame for frame in frames]
        assert decoded[-1] == next_payload
        assert set(decoded) <= {payload, next_payload}  # a change of a delimiter alone may leave the payload whole


@given(st.binary(max_size=6000))
def test_garbage_never_raises_and_buffer_stays_bounded(data):
    host_decoder, board_decoder = serial.HostDecoder(), serial.BoardDecoder()
    for start in range(0, len(data), 37):
        host_decoder.feed(data[start : start + 37])
        assert board_decoder.feed(data[start : start + 37]) == [] or b"\x05" in data
    assert len(host_decoder.flush()) <= 2 * serial.MAX_PAYLOAD + 64
    assert serial.decode_from_board(data) is None or len(data) > 4
    serial.decode_from_host(data)


def test_text_is_buffered_only_after_frame_delimiter():
    decoder = serial.HostDecoder()
    assert decoder.feed(b">>> ") == [(False, b">>> ")]
    assert decoder.feed(b"\0abc") == []
    assert decoder.flush() == b"abc"
    unterminated_frame = b"\0" + b"x" * 5000
    assert decoder.feed(unterminated_frame) == [(False, unterminated_frame[1:])]


@given(st.integers(0, 2**30 - 1), st.binary(max_size=300), st.text("abcdefgh-_0123456789", min_size=1, max_size=32))
def test_channel_payloads_round_trip(number, body, name):
    for payload, channel in (
        (serial.events_payload(number, body), serial.EVENTS),
        (serial.mesh_payload(name, body), serial.MESH),
        (serial.reply_payload(number, body), serial.CLIENT),
    ):
        assert payload[0] == channel
    assert serial.read_events(serial.events_payload(number, body)) == (number, body)
    assert serial.read_mesh(serial.mesh_payload(name, body)) == (name, body)
    assert serial.read_reply(serial.reply_payload(number, body)) == (number, body)


ENCODING_SCRIPT = """
from brownout_node.transport import serial
for seed in range(1, 40):
    payload = bytes([(seed * i * i + 7 * i) & 255 if (i ^ seed) & 3 else i % 7 for i in range(seed * 26)])
    board, host = serial.encode_to_board(payload), serial.encode_to_host(payload)
    assert serial.BoardDecoder().feed(b"xy" + board) == [payload]
    assert serial.HostDecoder().feed(host) == [(True, payload)]
    print(board.hex(), host.hex())
"""


def test_micropython_encodes_same_bytes_as_cpython(run_micropython):
    output = io.StringIO()
    with contextlib.redirect_stdout(output):
        exec(ENCODING_SCRIPT, {})
    assert run_micropython(ENCODING_SCRIPT) == output.getvalue()
    assert output.getvalue().count("\n") == 39


def test_encoding_zero_bytes_allocates_little_memory(run_micropython):
    # Where it was a list of pieces it took 180 KB on the way, and the list itself in one piece.
    output = run_micropython(
        "import gc\n"
        "from brownout_node.transport import serial\n"
        "payload = bytes(960)\n"
        "serial.encode_to_host(payload)\n"
        "gc.collect()\n"
        "gc.disable()\n"
        "before = gc.mem_alloc()\n"
        "frame = serial.encode_to_host(payload)\n"
        "print(gc.mem_alloc() - before, len(frame))\n"
    )
    allocated_bytes, frame_bytes = map(int, output.split())
    assert frame_bytes > 960
    assert allocated_bytes < 8 * frame_bytes
