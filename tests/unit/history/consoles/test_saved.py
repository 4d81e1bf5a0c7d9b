"""Consoles from the field: whatever program has saved them, `brownout check` finds the same lines."""

from __future__ import annotations

import bz2
import gzip
import json
import lzma
import zlib
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from brownout.cli import main
from brownout.history.consoles.saved import analyse_console_log

SAMPLES_FOLDER = Path(__file__).with_name("samples")
CONSOLE_LINES = [
    "mill: 30 turns a minute",
    "Guru Meditation Error: Core  0 panic'ed (LoadProhibited). Exception was unhandled.",
    "Backtrace: 0x400d2aa1:0x3ffb2110 0x400e1c02:0x3ffb2140",
    "",
    "ets Jul 29 2019 12:21:46",
    "rst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)",
    "load:0x3fff0030,len:5112",
    "mill: stands",
]
EXPECTED_RESULT = {
    "verdict": "invalid",
    "failures": [],
    "low_voltage": [],
    "starts": [{"line": 6, "reason": "SW_CPU_RESET", "power_loss_fits": False}],
    "crashes": [{"line": 2, "what": CONSOLE_LINES[1]}],
}


def saved_log_text(prefix: str = "", line_ending: str = "\n") -> str:
    return "".join(
        f"{prefix.replace('#', str(number))}{line}{line_ending}" for number, line in enumerate(CONSOLE_LINES, 1)
    )


@pytest.mark.parametrize(
    "data",
    [
        saved_log_text().encode(),
        saved_log_text(line_ending="\r\n").encode(),
        saved_log_text(line_ending="\r").encode(),
        saved_log_text(line_ending="\r\n").encode("utf-8-sig"),
        saved_log_text(line_ending="\r\n").encode("utf-16"),
        saved_log_text().encode("utf-32"),
        gzip.compress(saved_log_text().encode(), mtime=0),
        bz2.compress(saved_log_text().encode("utf-16")),
        lzma.compress(saved_log_text().encode()),
        saved_log_text().encode().replace(b"\nGuru", b"\n" + bytes(4096) + b"Guru"),  # its writer lost power
        saved_log_text().encode().replace(b"\n\n", b"\n" + Random(1).randbytes(400).replace(b"\n", b"") + b"\n"),
        *(
            saved_log_text(prefix, "\r\n").encode()
            for prefix in (
                "12:33:0#.125 -> ",  # Arduino
                "12:33:0#.125 > ",  # PlatformIO
                "[2024-03-04 12:33:0#.125] ",  # minicom, Tera Term
                "[Mon Mar 04 12:33:0#.125 2024] ",
                "[12:33:0#.125] ",  # tio
                "2024-03-04T12:33:0#.125+01:00 ",
                "Mar 04 12:33:0# ",  # ts
                "3/4/2024 12:33:0#.125 [RX] - ",  # Docklight
                "[1#.204113 0.000120] ",  # grabserial
                "1#.204113 ",  # a run's own serial/BOARD.log
                "2024-03-04 12:33:0#\t",
                "[2024-03-04 12:33:0#.125]收←◆",  # SSCOM
                "[+00:00:0#.125] ",  # tio, since the line before
                "170955558#.125000000 ",
                "00> ",  # RTT Viewer
                "2024-03-04 12:33:0#,125 - INFO # ",  # pyterm
            )
        ),
    ],
    ids=lambda data: f"{zlib.crc32(data):08x}",
)
def test_saved_log_is_read_in_any_format(data: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "mill.log").write_bytes(data)
    assert main(["check", str(tmp_path / "mill.log"), "--model", "console", "--json"]) == 1
    assert json.loads(capsys.readouterr().out) == EXPECTED_RESULT


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_log_in_utf16_without_mark_is_refused(encoding, tmp_path, capsys):
    (tmp_path / "mill.log").write_bytes(saved_log_text().encode(encoding))
    assert main(["check", str(tmp_path / "mill.log"), "--model", "console"]) == 2
    assert "UTF-16 without a byte-order mark" in capsys.readouterr().err


def test_text_output_lists_each_finding(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    log = tmp_path / "mill.log"
    log.write_text(
        "mill: stands\nrst:0x1 (POWERON_RESET),boot:0x13\nBrownout detector was triggered\n" + saved_log_text()
    )
    assert main(["check", str(log), "--model", "console"]) == 1
    output = capsys.readouterr().out
    assert "line 2      start        POWERON_RESET\nline 3      low voltage\nline 5      crash        Guru" in output
    assert "INVALID" in output
    log.write_text("rst:0x1 (POWERON_RESET),boot:0x13\nmill: stands\n")
    assert main(["check", str(log), "--model", "console"]) == 0
    log.write_text("mill: stands\n")
    assert main(["check", str(log), "--model", "console"]) == 3
    assert "no line of 1 is recognised" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (["gone.log"], 2, "gone.log"),
        (["empty.log"], 3, "no lines"),
        (["empty.log", "--order", "lines"], 2, "takes no option except"),
    ],
)
def test_missing_empty_or_misused_log_is_rejected(
    args: list[str],
    code: int,
    message: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("empty.log").touch()
    assert main(["check", *args, "--model", "console"]) == code
    output = capsys.readouterr()
    assert message in output.out + output.err


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (Random(1).randbytes(5000), "binary data"),
        (gzip.compress(Random(2).randbytes(5000)), "binary data"),
        (bytes(4096), "binary data"),
        (b"\xff" * 4096, "binary data"),
        (
            b"\xe9\x04" + Random(3).randbytes(9000) + b"\n" + saved_log_text().encode(),
            "binary data",
        ),  # a firmware image
        (b"\x7fELF\1\1\1" + saved_log_text().encode(), "binary data"),
        (gzip.compress(saved_log_text().encode())[:-20], "damaged or incomplete"),
        (lzma.compress(saved_log_text().encode())[:-40], "damaged or incomplete"),
        (b"PK\3\4" + saved_log_text().encode(), "compressed with zip"),
    ],
    ids=range(9),
)
def test_binary_data_is_refused(data: bytes, message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "mill.log").write_bytes(data)
    assert main(["check", str(tmp_path / "mill.log"), "--model", "console"]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.rest
def test_log_may_mix_timestamped_and_plain_lines(tmp_path: Path) -> None:
    for seed in range(20):
        random = Random(seed)
        build_line_count = 20_000 if seed == 0 else random.randrange(30)  # the first is longer than the file's sample
        stamps = random.choices(("", "[09:10:11]", "12:33:01.125 -> ", "Mar  4 12:33:01 "), k=len(CONSOLE_LINES))
        lines = ["Compiling mill/src/wheel.o"] * build_line_count + [*map(str.__add__, stamps, CONSOLE_LINES)]
        (tmp_path / "mill.log").write_text("\n".join(lines))
        analysis = analyse_console_log(tmp_path / "mill.log")
        assert [(crash.line - build_line_count, crash.message) for crash in analysis.crashes] == [
            (2, CONSOLE_LINES[1])
        ], seed
        assert [start.line - build_line_count for start in analysis.starts] == [6], seed


@pytest.mark.rest
@pytest.mark.parametrize("repeated", [" ", "\t", "1", "assert", "fault ", "last "])
def test_long_lines_take_linear_time(repeated: str, tmp_path: Path) -> None:
    """This takes about a second. In quadratic time, each block of lines would take minutes, and the test time out."""
    line = repeated * (40_000 // len(repeated))
    (tmp_path / "mill.log").write_text(f"{line}x\nreset reason: {line}{{\nassert failed: {line}x\n" * 20)
    assert analyse_console_log(tmp_path / "mill.log").line_count == 60


def unchanged_bytes(data: bytes) -> bytes:
    return data


def timestamp_adder(prefix: str) -> Callable[[bytes], bytes]:
    """With a time in front of each line, as text alone."""

    def add_timestamps(data: bytes) -> bytes:
        rows = data.replace(b"\0", b"").decode(errors="replace").replace("\r\n", "\n").removesuffix("\n").split("\n")
        return "".join(f"{prefix.replace('#', str(number % 10))}{row}\r\n" for number, row in enumerate(rows)).encode()

    return add_timestamps


@pytest.mark.rest
@pytest.mark.parametrize(
    "transform",
    [
        unchanged_bytes,
        *map(timestamp_adder, ("12:33:0#.125 -> ", "[2024-03-04 12:33:0#.125] ", "1#.204113 ", "Mar  4 12:33:0# ")),
    ],
)
def test_samples_are_recognised_with_terminal_timestamps(transform: Callable[[bytes], bytes], tmp_path: Path) -> None:
    """Times of a terminal program stand beside those of the system itself."""
    log = tmp_path / "saved.log"
    for name, expected in json.loads((SAMPLES_FOLDER / "expected.json").read_text(encoding="utf-8")).items():
        log.write_bytes(transform((SAMPLES_FOLDER / name).read_bytes()))
        result = analyse_console_log(log).to_json()
        for kind, rows in (("start", result["starts"]), ("crash", result["crashes"])):
            spans = [range(entry["line"], entry["until"] + 1) for entry in expected if entry["is"] == kind]
            lines = sorted(row["line"] for row in rows)
            assert len(lines) == len(spans), f"{name}: {kind}: {lines} for {spans}"
            assert all(line in span for line, span in zip(lines, spans, strict=True)), f"{name}: {kind}: {lines}"
