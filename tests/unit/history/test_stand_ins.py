"""Which secrets are recognised, and how they are replaced and put back."""

import binascii
import json
import random
import stat
import string
from urllib.parse import quote

import pytest
from brownout.history.folder import RunFolder, read_events
from brownout.history.secret_search import find_secrets
from brownout.history.stand_ins import TABLE_FILE, StandIns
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


def test_table_opens_only_with_the_key_of_its_user(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "mine"))
    StandIns().add({"tulip-crocus": "here"}).save(tmp_path)
    assert b"tulip" not in (tmp_path / TABLE_FILE).read_bytes()
    assert [*StandIns.read(tmp_path).places] == ["tulip-crocus"]
    assert stat.S_IMODE((tmp_path / "mine/brownout/stand-ins.key").stat().st_mode) == 0o600
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "theirs"))
    assert StandIns.read(tmp_path).is_locked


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
