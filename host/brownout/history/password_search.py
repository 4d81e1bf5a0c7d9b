"""Finds the passwords and tokens that a user's files state: in settings, Wi-Fi logins, URLs and private keys."""

from __future__ import annotations

import ast
import os
import re
import warnings
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath

WIFI_PASSWORD_VARIABLE = "BROWNOUT_WIFI_PASSWORD"  # in the environment
LITERAL = r"""(?P<literal>"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*')"""
NAME = r"(?<![\w-])(?P<name>[\w-]{1,64})"
# As Python, JSON and TOML write it: NAME = "text", "name": "text", config["name"] = "text", name: str = "text".
QUOTED_SETTING = re.compile(NAME + r"""["']?\]?(?: *: *(?:str|bytes))?[ \t]*[:=][ \t]*(?:const\()?b?""" + LITERAL)
BARE_SETTING = re.compile(r"(?m)^(?:export )?" + NAME + r""" *[:=] *(?P<text>[^\s"']\S*)\s*$""")
WIFI_CONNECTION = re.compile(r"\.connect\([^,()\n]{1,80},\s*" + LITERAL)
# The login in mqtt://user:password@host. A password with brackets, such as {name}, is filled in later and left out.
URL_PASSWORD = re.compile(r"""://([^\s:/@"']*):([^\s/@"'(){}<>]+)@""")
PRIVATE_KEY = re.compile(r"PRIVATE KEY-----([\w+/=\s\\]+)-----END")

SECRET_NAME = re.compile(r"(?i)(?:pass(?:word|wd|phrase)|secret|api[_-]?key|[_-]pass|(?:^|[_-])(?:pwd?|psk))\d*$")
# These also name ordinary things, such as the key of a dictionary.
DOUBTFUL_NAME = re.compile(r"(?i)(?:key|token|pass|auth)\d*$")
SECRETS_FILE = re.compile(r"(?i)secret|cred|keys|(?:^|\.)env\b")
GENERATED_TEXT = re.compile(r"(?=.*\d)\S{12,}")


def find_passwords(files: Mapping[str, bytes]) -> set[str]:
    """files: by their paths."""
    passwords: set[str] = set()
    for path, data in files.items():
        file_name, text = PurePosixPath(path).name, data.decode(errors="replace")
        passwords |= {value for name, value in _list_settings(file_name, text) if _is_secret(file_name, name, value)}
        passwords |= {_evaluate(match["literal"]) for match in WIFI_CONNECTION.finditer(text)}
        passwords |= {value for user, value in URL_PASSWORD.findall(text) if not _is_placeholder(user, value)}
        passwords |= {line for key in PRIVATE_KEY.findall(text) for line in key.replace("\\n", " ").split()}
    return {password for password in passwords if password.strip("*")}


def list_environment_passwords() -> set[str]:
    return {os.environ.get(WIFI_PASSWORD_VARIABLE, "")}


def _list_settings(file_name: str, text: str) -> Iterator[tuple[str, str]]:
    yield from ((match["name"], _evaluate(match["literal"])) for match in QUOTED_SETTING.finditer(text))
    if not file_name.endswith(".py"):  # there, a word without quotes is a variable
        yield from ((match["name"], match["text"]) for match in BARE_SETTING.finditer(text))


def _evaluate(literal: str) -> str:
    try:
        with warnings.catch_warnings(action="ignore"):  # of escapes that Python does not know
            return str(ast.literal_eval(literal))
    except (SyntaxError, ValueError):
        return literal[1:-1]


def _is_placeholder(name: str, value: str) -> bool:
    """A value that only repeats the name beside it hides nothing, and masking it would garble the boards' output."""
    return value.lower() in (name.lower(), "password")


def _is_secret(file_name: str, name: str, value: str) -> bool:
    if _is_placeholder(name, value):
        return False
    if SECRET_NAME.search(name):
        return True
    return bool(DOUBTFUL_NAME.search(name) and (SECRETS_FILE.search(file_name) or GENERATED_TEXT.fullmatch(value)))
