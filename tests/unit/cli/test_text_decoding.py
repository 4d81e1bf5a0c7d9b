"""Files as people save them: read where that is unambiguous, else the line and what to do are said."""

from __future__ import annotations

import bz2
import codecs
import gzip
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.config.campaign.file import read_campaign
from brownout.errors import UsageError
from brownout.util import text_decoding

CAMPAIGN = '[campaign]\nname = "x"\ndescription = "Zoë\'s “first”"\nduration_s = 6\n'
HISTORY = "".join(
    f'{{:process 0 :type {kind} :f {action} :key "Zoë" :value {value}}}\n'
    for kind, action, value in (
        (":invoke", ":write", "1"),
        (":ok", ":write", "1"),
        (":invoke", ":read", "nil"),
        (":ok", ":read", "1"),
    )
)
ENCODERS = {
    "as it is": lambda text: text.encode(),
    "mark": lambda text: codecs.BOM_UTF8 + text.encode(),
    "UTF-16": lambda text: text.encode("utf-16"),
    "UTF-16, the other way": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-32": lambda text: text.encode("utf-32"),
    "Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "packed": lambda text: gzip.compress(text.encode("utf-16"), mtime=0),
}


@pytest.mark.parametrize("encoding", ENCODERS)
def test_self_describing_encodings_are_read(tmp_path: Path, encoding: str) -> None:
    campaign, history = tmp_path / "x.toml", tmp_path / "h.edn"
    campaign.write_bytes(ENCODERS[encoding](CAMPAIGN))
    assert read_campaign(campaign).description == "Zoë's “first”"
    history.write_bytes(ENCODERS[encoding](HISTORY))
    assert main(["check", str(history), "--model", "cas-register"]) == 0
    history.write_bytes(ENCODERS[encoding](HISTORY.removesuffix("1}\n") + "2}\n"))
    assert main(["check", str(history), "--model", "cas-register"]) == 1


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (
            CAMPAIGN.replace("“first”", "first").encode("latin-1"),
            r"line 3: 'description = .* not UTF-8.*; save the file",
        ),
        (CAMPAIGN.replace('"x"', "“x”").encode(), "line 2: “ ”: these are typographic quotes; write \" or '"),
        (CAMPAIGN.replace("name =", "name =\u00a0").encode(), "line 2: it has a no-break space"),
        (CAMPAIGN.encode("utf-16-le"), "UTF-16 without a byte-order mark; save the file as UTF-8"),
        (CAMPAIGN.encode("utf-16-be"), "UTF-16 without a byte-order mark; save the file as UTF-8"),
        (CAMPAIGN.encode("utf-16")[:-1], "begins like UTF-16 text, but is not valid"),
        (bz2.compress(CAMPAIGN.encode()), "compressed with bzip2; unpack it first"),
        (gzip.compress(CAMPAIGN.encode(), mtime=0)[:-12], "gzip file is damaged or incomplete"),
        (b"```toml\n" + CAMPAIGN.encode(), r"line 1, column 1\): '```toml'"),
    ],
)
def test_ambiguous_file_is_rejected_with_line(tmp_path: Path, data: bytes, message: str) -> None:
    path = tmp_path / "x.toml"
    path.write_bytes(data)
    with pytest.raises(UsageError, match=r"x\.toml: .*" + message):
        read_campaign(path)


@pytest.mark.parametrize("name", ["h.edn", "h.jsonl"])
def test_typographic_quotes_in_history_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    text = HISTORY if name == "h.edn" else '{"process": 0, "type": "invoke", "f": "write", "value": "1"}\n'
    (tmp_path / name).write_text(text + text.replace('"', "”"), encoding="utf-8")
    assert main(["check", str(tmp_path / name), "--model", "cas-register"]) == 2
    stderr = capsys.readouterr().err
    assert f"line {text.count(chr(10)) + 1}: " in stderr and "these are typographic quotes" in stderr


def test_decompression_beyond_limit_is_rejected() -> None:
    with pytest.raises(UsageError, match="more than 1,000 bytes once unpacked"):
        text_decoding.decode_text(gzip.compress(b"x" * 1001, mtime=0), 1000)
