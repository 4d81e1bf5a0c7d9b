"""Lists the ways in which a secret may be written, and draws a stand-in for each, so that it can be put back exactly.

Stored runs rely on these stand-ins. A further form may be appended to its list, but the others must keep their order.
"""

from __future__ import annotations

import html
import json
import random
import re
import string
import zlib
from base64 import b64encode
from collections.abc import Iterator, Mapping
from typing import NamedTuple
from urllib.parse import quote, quote_plus

NUMBER_MARK = "#"  # at the start of a place: the secret is a number, so that a program needs a number in its stead
NUMBER = re.compile(r"0[xob][\da-f_]+|\d[\d_]*(?:\.\d+)?(?:e[+-]?\d+)?", re.IGNORECASE | re.ASCII)
NUMBER_END = "532753"  # of a number's stand-in, by which it is recognised
MAX_NUMBERS = 50_000
HEX_KEY = re.compile(r"[0-9a-fA-F]{12,}")
HEX_FILLER = "5ec2e7"
# The part of a stand-in that tells secrets apart.
STAND_IN = re.compile(rf"XX[a-z]{{4}}(?=XX)|(?!{HEX_FILLER})[0-9a-f]{{6}}(?={HEX_FILLER})|\b9\d{{5}}(?={NUMBER_END}\b)")
MIN_ENCODED_LENGTH = 5  # a shorter part of Base64 is in too many other texts
ENCODING_LETTERS = string.ascii_letters.replace("X", "")  # one for each encoded form, in its stand-in
URL_SAFE_BASE64 = str.maketrans("+/", "-_")
PERCENT_ESCAPE = re.compile(r"%[0-9A-F]{2}")


class Form(NamedTuple):
    text: str
    stand_in: str
    is_encoded: bool


def iter_forms(places: Mapping[str, str]) -> Iterator[Form]:
    """places: secret -> where it is stated. What a secret states itself comes before the encoding of another."""
    tags = dict(_draw_tags(places))
    for secret, tag in tags.items():
        for number, text in enumerate(_list_spellings(secret)):
            if tag.isdigit() and number == 0:
                stand_in = f"9{tag}{NUMBER_END}"
            elif HEX_KEY.fullmatch(text):  # A program may decode such a key.
                stand_in = (_make_hex_tag(tag) + HEX_FILLER * len(text))[: len(text)]
            else:
                stand_in = f"XX{_spell(tag)}XX{number or ''}".ljust(len(text.encode(errors="replace")), "X")
            yield Form(text, stand_in, is_encoded=False)
    for secret, tag in tags.items():
        for letter, text in zip(ENCODING_LETTERS, _list_encodings(secret), strict=False):
            if len(text) >= MIN_ENCODED_LENGTH:
                yield Form(text, f"XX{_spell(tag)}XX{letter}X".ljust(len(text), "X"), is_encoded=True)


def _draw_tags(places: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yields each secret with four letters of its own, or with digits if it is a number. They go by its place alone."""
    generators = {place: random.Random(ascii(place)) for place in set(places.values())}
    taken: set[str] = set()
    for secret, place in places.items():
        # Half of the tags of five digits stay free, so that one is soon found.
        is_number = place.startswith(NUMBER_MARK) and len(taken) < MAX_NUMBERS
        while True:
            if is_number:
                tag = "".join(generators[place].choices(string.digits, k=5))
            else:
                tag = "".join(generators[place].choices(string.ascii_lowercase, k=4))
            uses = {_spell(tag), _make_hex_tag(tag)} if HEX_KEY.fullmatch(secret) else {_spell(tag)}
            if taken.isdisjoint(uses):
                break
        taken |= uses
        yield secret, tag


def _spell(tag: str) -> str:
    """The four letters for a tag, which may be digits."""
    if not tag.isdigit():
        return tag
    return "".join(string.ascii_lowercase[int(tag) // 26**power % 26] for power in range(4))


def _make_hex_tag(tag: str) -> str:
    return f"{zlib.crc32(tag.encode()) >> 8:06x}"


def _list_spellings(secret: str) -> list[str]:
    """The secret itself, and with the escapes of Python, JSON, HTML, regular expressions and URLs."""
    data = secret.encode(errors="replace")
    escaped = [repr(secret)[1:-1], repr(data)[2:-1], json.dumps(secret)[1:-1], html.escape(secret)]
    escaped += (quote_json(secret), re.escape(secret), quote(data, ""), quote_plus(data))
    return list(dict.fromkeys([secret, *escaped]))


def _list_encodings(secret: str) -> list[str]:
    data = secret.encode(errors="replace")
    base64_forms = _list_base64_forms(data)
    base64_forms += [text.translate(URL_SAFE_BASE64) for text in base64_forms]
    hex_forms = [data.hex(), data.hex(":"), data.hex(" ")]
    hex_forms += [text.upper() for text in hex_forms]

    # Encoders of URLs differ in what they leave as it is, and in the case of their digits.
    strict = "".join(chr(byte) if bytes([byte]).isalnum() else f"%{byte:02X}" for byte in data)
    url_forms = [quote(data, ""), quote_plus(data), quote(data), quote(data, "!*'()"), strict]
    url_forms.append("%" + data.hex("%").upper())
    url_forms += [PERCENT_ESCAPE.sub(lambda escape: escape[0].lower(), text) for text in url_forms]

    other_case = secret.swapcase() if HEX_KEY.fullmatch(secret) else ""
    return [*base64_forms, *hex_forms, *url_forms, other_case]


def _list_base64_forms(data: bytes) -> list[str]:
    """Base64 turns three bytes into four characters. So the data has three forms, by how much text comes before it.

    Each is listed as it is at the end of a text, and without the last character if what follows would change that.
    """
    forms = []
    for before in range(3):
        encoded = b64encode(bytes(before) + data).decode().rstrip("=")
        own_part = encoded[before + 1 :] if before else encoded
        forms += [own_part, own_part[:-1] if (before + len(data)) % 3 else own_part]
    return forms


def quote_json(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)[1:-1]
