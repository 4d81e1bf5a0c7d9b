"""The reference of rig and campaign files has what the readers accept, and its defaults are theirs."""

from __future__ import annotations

import copy
import json
import re
import tomllib

import pytest
import reference
from brownout.config.campaign.file import parse_campaign
from brownout.config.rig.file import parse_rig
from brownout.errors import UsageError
from brownout.util.toml_keys import CAMPAIGN_FILE, EMPTY_VALUES, MODEL_FILE, RIG_FILE
from brownout.util.toml_reader import REQUIRED, TomlTable

TABLES = {table.header: table for table in reference.declared_tables()}
SSH = 'host = "%s"\nuser = "pi"\nkey = "key"\nknown_hosts = "hosts"\n'
BENCH = f"""
[rig]\nname = "r"\nrung = "bench"\n[faults]\n[safety]\n[jig]\n[wifi]\nssid = "s"\npassword = ""
[gateway.g]\ntransport = "ssh"\n{SSH % "gateway"}
[broker]\nhost = "gateway"\ngateway = "g"\nca = "ca.pem"\npasswords = "passwords.json"
[links]\ngateway = "g"\ncontrol = "/links/bin/linkctl"
[access_point.a]\ngateway = "g"\ndevice = "wlan0"
[power.hub]\ndriver = "uhubctl"\ngateway = "g"\ndevice = "1-1"
[[board]]\nname = "b1"\nmodel = "esp32"\nport = "/dev/b1"
"""
COMPUTER = f'[[board]]\nname = "b1"\nmodel = "raspberry-pi"\n[board.ssh]\n{SSH % "board"}'
CAMPAIGN = '[campaign]\nname = "c"\nduration_s = 9\n'
CLUSTER = f"""{CAMPAIGN}[workload]\n[checks]\n[timing]\n[bounds]
[sites]\nboards = {{ north = ["b1"], south = ["b2"] }}
[nemesis]\nkinds = ["cut"]\nevery_s = [1, 2]\nfor_s = [1, 2]
[[fault]]\nkind = "split"\nshape = "halves"\nat_s = 1\nfor_s = 1
"""
OUTAGE = f"""{CAMPAIGN}[under_test]\nworks = {{ line = "ok" }}
[under_test.ask]\nevery_s = 1\ntext = "x"\n[under_test.boards.b1]
"""
SAMPLES = {
    RIG_FILE: (BENCH, COMPUTER, "[sim]", "[virtual]", "[chip]", "[lab]"),
    CAMPAIGN_FILE: (
        CLUSTER,
        OUTAGE,
        f'{CAMPAIGN}[program]\nrun = ["sh"]',
        f'{CAMPAIGN}[[operation]]\nat_s = 1\noperation = "cas"\nkey = "k"',
    ),
}
PARSERS = {RIG_FILE: parse_rig, CAMPAIGN_FILE: parse_campaign}


def find_table(document, header):
    for name in header.strip("[]").split("."):
        document = next(iter(document.values()), None) if name == "NAME" else document.get(name)
        document = document[0] if isinstance(document, list) else document
        if document is None:
            break
    return document


def parse(file, document):
    return PARSERS[file](TomlTable(document, "sample.toml"))


def accepted_keys(file, document, table):
    """Asks the reader: it answers an unknown key with those that it allows."""
    table["no-such-key"] = 1
    with pytest.raises(UsageError, match="no-such-key") as error:
        parse(file, document)
    return set(str(error.value).rpartition("allowed: ")[2].split(", "))


CASES = [
    pytest.param(table, text, id=f"{table.header}-{number}")
    for table in TABLES.values()
    for number, text in enumerate(SAMPLES.get(table.file, ()))
    if find_table(tomllib.loads(text), table.header) is not None
]


@pytest.mark.parametrize(("table", "text"), CASES)
def test_every_accepted_key_is_described(table, text):
    document = tomllib.loads(text)
    assert accepted_keys(table.file, document, find_table(document, table.header)) <= {*table, "rung"}


@pytest.mark.parametrize("file", SAMPLES)
def test_every_accepted_table_is_described(file):
    described = {header.strip("[]").split(".")[0] for header, table in TABLES.items() if table.file != MODEL_FILE}
    document = tomllib.loads(SAMPLES[file][0])
    assert accepted_keys(file, document, document) - described <= {"under_test"}


def test_every_description_is_one_line():
    meanings = {(header, name): key.meaning for header, table in TABLES.items() for name, key in table.keys.items()}
    assert [place for place, meaning in meanings.items() if not re.fullmatch(r".{8,}", meaning)] == []


@pytest.mark.parametrize(
    ("table", "text"), [case for case in CASES if not re.match(r"\[(lab|timing|bounds)\]", case.id)]
)
def test_stated_defaults_and_requirements_are_true(table, text):
    """[timing] and [bounds] take theirs from the firmware itself; [lab] needs a running lab."""
    document = tomllib.loads(text)
    expected = parse(table.file, document)
    for name, key in table.keys.items():
        changed = copy.deepcopy(document)
        values = find_table(changed, table.header)
        if key.default is REQUIRED and name in values:
            del values[name]
            with pytest.raises(UsageError):
                parse(table.file, changed)
        elif name == "quiet_heals":
            continue  # a campaign that names it runs as written, without the further round
        elif key.default not in (REQUIRED, *EMPTY_VALUES) and name not in values:
            values[name] = json.loads(json.dumps(key.default))
            try:
                assert parse(table.file, changed) == expected, name
            except UsageError:
                assert text not in (BENCH, CLUSTER), name  # the other samples exclude some keys
