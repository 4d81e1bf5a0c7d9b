"""Decodes text files in the encodings that editors use. If the encoding is ambiguous, explains how to save the file.

A byte-order mark identifies the encoding, and a gzip header the compression. Text without a mark is UTF-8: nothing is
guessed, so code pages such as Latin-1 are rejected. Must not depend on the meaning of the text.
"""

from __future__ import annotations

import codecs
import gzip
import io
import re
import zlib

from ..errors import UsageError

BYTE_ORDER_MARKS = (  # UTF-32 comes before UTF-16, because their marks can begin with the same bytes
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
ARCHIVE_SIGNATURES = {
    b"PK\3\4": "zip",
    b"\xfd7zXZ\0": "xz",
    b"BZh": "bzip2",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"7z\xbc\xaf": "7-Zip",
}
# Letters with zero bytes between them are valid UTF-8, and would later be refused for a reason that helps nobody.
UNMARKED_UTF16_PATTERN = re.compile(rb"\0?(?:[\t\n\r -~]\0){4}")
BINARY_BYTE_PATTERN = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")
TYPOGRAPHIC_QUOTES = "\u201c\u201d\u201e\u201f\u2018\u2019\u201a\u201b\u00ab\u00bb\u2033\u2032"
TYPOGRAPHIC_SPACES = "\u00a0\u2007\u2009\u200b\u202f\u2060\ufeff"
QUOTED_STRING_PATTERN = re.compile(r"\"(?:[^\"\\]|\\.)*\"|'[^']*'")


def decode_text(data: bytes, max_bytes: int) -> str:
    """Returns the text without its byte-order mark, with LF line endings. Raises UsageError (naming no file) otherwise.

    max_bytes: the size limit for a gzip file after decompression.
    """
    if data.startswith(b"\x1f\x8b"):
        data = _decompress_gzip(data, max_bytes)
    encoding = read_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        raise UsageError(_describe_decode_error(error)) from None
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_encoding(start: bytes) -> str:
    """The codec for a file that begins with these bytes. Raises UsageError (naming no file) if it has none."""
    for signature, archive_format in ARCHIVE_SIGNATURES.items():
        if start.startswith(signature):
            raise UsageError(f"compressed with {archive_format}; unpack it first")
    for mark, encoding in BYTE_ORDER_MARKS:
        if start.startswith(mark):
            return encoding
    if UNMARKED_UTF16_PATTERN.match(start):
        raise UsageError("every second byte is zero, as in UTF-16 without a byte-order mark; save the file as UTF-8")
    return "utf-8"


def _decompress_gzip(data: bytes, max_bytes: int) -> bytes:
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(data)) as file:
            contents = file.read(max_bytes + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise UsageError(f"the gzip file is damaged or incomplete: {error}") from None
    if len(contents) > max_bytes:
        raise UsageError(f"more than {max_bytes:,} bytes once unpacked, which is the limit")
    return contents


def _describe_decode_error(error: UnicodeDecodeError) -> str:
    data = error.object
    if error.encoding != "utf-8":
        return f"begins like {error.encoding[:6].upper()} text, but is not valid: {error.reason}"
    if BINARY_BYTE_PATTERN.search(data, 0, 100_000):
        return f"not a text file (byte {error.start} is not UTF-8)"
    line_start = data.rfind(b"\n", 0, error.start) + 1
    line_text = re.split(r"[\r\n]", data[line_start : line_start + 200].decode("utf-8", "replace"))[0].strip()
    line_number = data.count(b"\n", 0, error.start) + 1
    return (
        f"line {line_number}: {line_text[:80]!r} is not UTF-8, perhaps Latin-1 or another code page;"
        " save the file as UTF-8"
    )


def explain_typographic_characters(line: str) -> str | None:
    """Explains typographic quotes and spaces in a line that could not be parsed. Those inside strings are allowed."""
    outside_strings = QUOTED_STRING_PATTERN.sub("", line)
    if quotes := [character for character in outside_strings if character in TYPOGRAPHIC_QUOTES]:
        return f"{' '.join(dict.fromkeys(quotes))}: these are typographic quotes; write \" or '"
    return (
        "it has a no-break space; write an ordinary one"
        if any(character in TYPOGRAPHIC_SPACES for character in outside_strings)
        else None
    )
