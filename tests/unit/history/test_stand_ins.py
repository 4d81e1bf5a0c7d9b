"""Which secrets are recognised, and how they are replaced and put back."""

import binascii
import json
import random
import re
import string
from base64 import b64encode, urlsafe_b64encode
from urllib.parse import quote, quote_plus

import pytest
from brownout.config.faults.kinds import KINDS
from brownout.errors import UsageError
from brownout.history.common_words import is_common_word
from brownout.history.folder import RunFolder, read_events
from brownout.history.secret_search import find_named_secrets, find_secrets
from brownout.history.stand_ins import StandIns
from brownout.history.types import BoardEvent

STATEMENTS = [
    ("secrets.py", "TOKEN = {!r}"),
    ("secrets.py", "settings = {{'ssid': 'attic-net', 'aio_key': {!r}}}"),
    ("lib/config.py", "WIFI_PASS: str = const({!r})\nKEY = 'count'\nPASSWORD_FILE = 'wifi.txt'"),
    ("main.py", "config['wifi_pw'] = {!r}\ncompass = 'north-east'\npassword = entered\nSTATE_KEY = 'home/b1/state'"),
    ("main.py", "PASSWORD_AT_HOME = {!r}\nPORT_KEY = 'port'\nTOKEN_URL = 'http://hub/login'"),
    ("main.py", "wifipass = {!r}"),
    ("main.py", "SSID, PASSWORD = 'attic-net', {!r}"),
    ("main.py", "(host, (user, pwd)) = ['broker', ('someone', {!r})]"),
    ("main.py", "self.password = spare = (\n    {!r}\n)"),
    ("main.py", "PASSWORD = '''{}'''"),
    ("main.py", "WIFI = ('attic-net', {!r})"),
    ("main.py", "NETWORKS = [('attic-net', {!r})]"),
    ("main.py", "OTA_KEY = {!r}.encode('utf-8')"),
    ("main.py", "password = os.getenv('WIFI_PASSWORD', {!r})\nsecret = config['its_name'] or open('file.txt').read()"),
    ("main.py", "def join(ssid='attic-net', password={!r}): pass"),
    ("main.py", "if entered_password == {!r}: pass"),
    ("main.py", "# PASSWORD = {!r}"),
    ("main.py", "\ufeffPASSWORD = {!r}\r\n"),
    ("main.py", "PASSWORD = {!r}\nthis is no Python"),
    ("main.py", "radio.connect('attic-net', {!r})\nlink.connect(('broker', 1883))"),
    ("main.py", "MQTTClient('sensor', user='someone', password=b{!r})"),
    ("main.py", "MQTTClient('sensor', 'broker', 1883, 'someone', {!r})"),
    ("main.py", "get('http://hub/weather?q=Bern&appid={}&units=metric')"),
    ("main.py", "get(f'http://hub/{{place}}?api_key={}&field1={{level}}')"),
    ("main.py", "BOT = 'https://hub/bot123:{}/sendMessage'"),
    ("main.py", "HEADERS = {{'Authorization': 'Bearer {}', 'Accept': 'text/plain'}}"),
    ("main.py", "HEADERS = {{'Authorization': 'Basic ' + {!r}}}"),
    ("main.py", "HEADERS = {{'X-Api-Key': {!r}}}"),
    ("main.py", "link.send(b'GET / HTTP/1.0\\r\\nAuthorization: Basic {}\\r\\n\\r\\n')"),
    ("main.py", "DEVICE = 'a1b2c3{}'"),
    ("main.py", "print('DEVICE is a1b2c3{}, they say')"),
    ("config.json", '{{"db": "Token\\na1b2c3{} DEVICE"}}'),
    ("notes.txt", "the DEVICE: a1b2c3{}."),
    ("main.py", "SIM_PIN = {!r}"),
    ("main.py", "URL = 'mqtt://:{}@hub'\nOTHER = f'mqtt://{{user}}:{{entered}}@hub'"),
    ("config.json", '{{"apiKey": "{}", "key": "counter", "password": "password", "on": true}}'),
    ("config.json", '{{"wifi": ["attic-net", "{}"]}}'),
    ("settings.toml", '[wifi]\nssid = "attic-net"\npassword = "{}"  # at home'),
    ("settings.yaml", "wifi:\n  password: {}\n"),
    (".env", "SSID=attic-net\r\nexport API_TOKEN={}\r\n"),
    (".env", "DATABASE_URL=postgres://me:{}@localhost/x\nHOME_URL=http://hub:8123/a@b"),
    ("device.key", "-----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----"),
]


def draw_secret(seed):
    rng = random.Random(seed)
    return "".join(rng.choices(string.ascii_letters + string.punctuation + " é", k=rng.randint(8, 30))).strip()


@pytest.mark.parametrize(("name", "text"), STATEMENTS)
def test_secrets_are_found_and_ordinary_settings_are_not(name, text):
    secret = "".join(random.Random(text).choices(string.ascii_letters, k=12)) + "7"
    files = {name: text.format(secret).encode()}
    stand_ins = StandIns().add(find_secrets(files))
    assert [*stand_ins.places] == ["a1b2c3" * ("DEVICE" in text) + secret]
    assert secret.encode() not in stand_ins.mask(files)[name]


@pytest.mark.parametrize(
    "source", ["PASSWORD = 'tulip' 'crocus'", "PASSWORD = 'tulip' + 'crocus'", r"PW = 'tulip\x41'"]
)
def test_secret_in_pieces_or_with_escapes_is_masked_as_it_is_written(source):
    files = {"main.py": source.encode()}
    masked = StandIns().add(find_secrets(files)).mask(files)["main.py"]
    assert b"tulip" not in masked and b"crocus" not in masked


@pytest.mark.parametrize("seed", range(20))
def test_secret_is_masked_in_any_surroundings_and_comes_back(seed):
    secret, other = draw_secret(seed), draw_secret(-seed - 100)
    stand_ins = StandIns().add({secret: "here", other: "here"})
    assert stand_ins.mask(secret, "text") != stand_ins.mask(other, "text")
    spellings = (secret, repr(secret)[1:-1], json.dumps(secret)[1:-1], quote(secret, ""))
    for spelling, before in ((one, before) for one in spellings for before in ("...", "\x1b[32m", "\\n", "pw=", "x")):
        masked = stand_ins.mask(line := f"{before}{spelling}7", "text")
        assert spelling not in masked and stand_ins.restore(masked) == line

    names = {}
    exec(stand_ins.mask(f"KEY = {secret!r}", "secrets.py"), names)
    assert names["KEY"].isalnum()


@pytest.mark.parametrize("line", ["promised wifi tulip-cro", "it found 'tulip-cro... instead"])
def test_start_of_a_secret_is_masked_where_a_text_breaks_off(line):
    stand_ins = StandIns().add({"tulip-crocus-42": "here"})
    assert "tulip" not in stand_ins.mask(line, "text") and stand_ins.restore(stand_ins.mask(line, "text")) == line


def test_word_of_brownout_is_masked_only_in_the_text_of_boards_and_users():
    stand_ins = StandIns().add({"sleep": "here"})
    stand_in = stand_ins.mask("sleep", "text")
    document = {"kind": "sleep", "detail": "in its sleep, it said 'sleep'", "main.py": "sleep(PW := 'sleep')  # sleep"}
    assert stand_ins.mask(document) == {
        "kind": "sleep",
        "detail": f"in its sleep, it said '{stand_in}'",
        "main.py": f"sleep(PW := '{stand_in}')  # {stand_in}",
    }


def test_stand_in_tells_only_the_length_and_can_be_decoded_like_its_key():
    first, second = (StandIns().add({key: "here"}).mask(key) for key in ("0a1b2c3d4e5f" * 2, "ab" * 12))
    assert first == second and len(binascii.unhexlify(first)) == 12


def list_encodings(secret, rng):
    """Pairs of a text in which a program has encoded the secret, and the part of it that must go."""
    data = secret.encode()
    before, after = rng.randbytes(rng.randrange(9)), rng.choice([b"", b":x", b"@hub"])
    for encode in (b64encode, urlsafe_b64encode):
        text = encode(before + data + after).decode()
        yield text, text[len(before) * 4 // 3 + 2 :][:6]
    for text in (data.hex(), data.hex().upper(), data.hex(":"), quote(data), quote_plus(data), "%" + data.hex("%")):
        yield f"id={text}&x", text[:8]


@pytest.mark.parametrize("seed", range(20))
def test_encoded_secret_is_masked_and_comes_back(seed):
    stand_ins = StandIns().add({(secret := draw_secret(seed)): "here"})
    for text, part in list_encodings(secret, random.Random(seed)):
        masked = stand_ins.mask(text, "text")
        assert part not in masked and stand_ins.restore(masked) == text
        assert part.encode() not in stand_ins.mask_lines(json.dumps({"text": text}).encode(), "events.jsonl")


def test_stand_ins_of_stored_runs_stay_the_same():
    stand_ins = StandIns().add({"tulip crocus": "here", "0a1b2c3d4e5f": "here", "12345678": "wifi"})
    masked = stand_ins.mask("tulip crocus, tulip+crocus, 0a1b2c3d4e5f, 12345678", "text")
    assert masked == "XXxqneXXXXXX, XXxqneXX3XXX, 5061a85ec2e7, XXarkiXX"


@pytest.mark.parametrize(
    ("name", "text", "printed"),
    [
        ("main.py", "DOOR = 11223344", "11223344"),
        ("main.py", "DOOR = const(11_223_344)", "11223344"),
        ("main.py", "DOOR = 0xAB4130", "11223344"),
        ("main.py", "DOOR = -47.3769", "47.3769"),
        ("main.py", "DOOR = None\nDOOR = [4711, int('4712')]\nif DOOR == 1: pass", "4712"),
        ("main.py", "DOOR = b'\\x8f\\x01\\xfe\\x0a\\x41'", "8f01fe0a41"),
        ("main.py", "DOOR = 'password'", "password"),
        ("config.json", '{"DOOR":11223344, "on": true}', "11223344"),
        ("settings.toml", "[lock]\nDOOR = 11223344", "11223344"),
        (".env", "export DOOR=11223344", "11223344"),
    ],
)
def test_named_setting_is_masked_whatever_its_type(name, text, printed):
    files = {name: text.encode()}
    stand_ins = StandIns().add(find_named_secrets(files, ["DOOR"]))
    masked = stand_ins.mask(files)[name].decode()
    assert not re.search(r"11_?223|AB4130|3769|471[12]|x8f|password", masked)
    assert printed not in (line := stand_ins.mask(f"code {printed}", "text"))
    assert stand_ins.restore(line) == f"code {printed}"
    if name == "main.py":  # The run's copy of the project can still compute with it.
        original, copy = {"const": int}, {"const": int}
        exec(text, original)
        exec(masked, copy)
        assert isinstance(copy["DOOR"], int | float if "." in printed else type(original["DOOR"]))


@pytest.mark.parametrize("value", ["123", "'ab'", "True", "1000 + 2345", "read_code()", "OTHER", "bytes([1, 2, 3, 4])"])
def test_named_setting_that_cannot_be_masked_is_refused(value):
    with pytest.raises(UsageError, match=r"secrets: DOOR .* cannot be masked"):
        find_named_secrets({"main.py": f"DOOR = {value}".encode()}, ["DOOR"])


def test_named_setting_may_be_empty_or_come_from_elsewhere(monkeypatch):
    monkeypatch.setenv("GATE", "tulip-crocus")
    files = {
        "main.py": b"SPARE = ''\nGATE = os.getenv('GATE')\nDOOR = config['DOOR']",
        "config.json": b'{"DOOR": 11223344}',
    }
    assert {*StandIns().add(find_named_secrets(files, ["SPARE", "GATE", "DOOR"])).places} == {
        "tulip-crocus",
        "11223344",
    }


def test_code_of_a_lock_is_a_secret_and_the_pin_of_a_wire_is_not():
    source = "DOOR_PIN = '0815'\nsimPin = 4711\nALARM_PIN = '12#4*'\nLED_PIN = 'WL_GPIO0'\nRX_PIN = 'PA10'\nPIN = 25"
    assert {*StandIns().add(find_secrets({"main.py": source.encode()})).places} == {"0815", "4711", "12#4*"}


def test_number_stays_in_paths_and_dates_but_not_in_sentences():
    stand_ins = StandIns().add(find_secrets({"main.py": b"DOOR_PIN = 2027"}))
    masked = stand_ins.mask({"began": "2027-01-10", "folder": "runs/2027", "detail": "it stored 2027, and found 0"})
    assert (masked["began"], masked["folder"]) == ("2027-01-10", "runs/2027") and "2027" not in masked["detail"]


def test_names_and_certificates_do_not_look_generated():
    source = (
        "NOTE = 'call getElementsByTagName2 or BME280TemperatureSensor on esp32s3_devkit_board'\n"
        "CA = '''-----BEGIN CERTIFICATE-----\nMIIB7a3Kq9Zx01bN4c8Pq2Lw\n-----END CERTIFICATE-----'''"
    )
    assert find_secrets({"main.py": source.encode()}) == {}


def test_common_words_are_those_of_the_list():
    assert all(map(is_common_word, [*KINDS, "valid", "back_within_s", "Count", "socket"]))
    assert not any(map(is_common_word, ["greenhouse", "sunflower", "a stand-in", "power-cut-board"]))


@pytest.mark.rest
def test_thousands_of_secrets_each_have_their_own_stand_in():
    rng = random.Random(1)
    keys = [rng.randbytes(8).hex() for _ in range(1000)]
    files = {"config.py": f"BADGE_KEYS = {keys}".encode()}
    stand_ins = StandIns().add(find_secrets(files))
    masked = stand_ins.mask(files)
    assert set(keys).isdisjoint(masked["config.py"].decode().split("'")) and stand_ins.restore(masked) == files


@pytest.mark.parametrize("password", ['tulip"crocus', "1234"])
def test_password_that_is_learnt_late_is_masked_when_the_run_ends(password, tmp_path):
    folder = RunFolder.create(tmp_path, "late", 1)
    folder.append_events([BoardEvent("b1", 1, 1, 1234, 0, "line", {"text": f"using {password}"}, 0, "serial")])
    (folder.path / "serial/b1.log").write_text(f"0.123456 using {password}\n")
    folder.finish({"passwords": [password]})
    stand_in = StandIns.read(folder.path).mask(password, "text")
    (event,) = read_events(folder.path, [], None)
    assert stand_in != password and (event.now_ms, event.fields) == (1234, {"text": f"using {stand_in}"})
    assert (folder.path / "serial/b1.log").read_text() == f"0.123456 using {stand_in}\n"
