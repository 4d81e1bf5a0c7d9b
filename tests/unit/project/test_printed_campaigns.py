"""Every campaign that the manual prints is valid in the simulator, with sound boards."""

import tomllib
from pathlib import Path

import pytest
from manual_examples import code_blocks, example_files
from sim_runner import run_on_sim

ROOT = Path(__file__).resolve().parents[3]
CAMPAIGNS = [
    pytest.param(page, text, id=f"{page.stem}-{tomllib.loads(text)['campaign']['name']}")
    for page in (ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md")))
    for _tag, text in code_blocks(page, "toml")
    if "[campaign]" in text
]
# The firmware that a reader of the guide for own firmware would bring.
GREENHOUSE = r"""
import network, random, socket, time

name = open("name").read().encode()
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
try:
    boots = int(open("boots").read())
    print("loaded boots", boots)
except OSError:
    boots = 0
with open("boots", "w") as file:
    file.write(str(boots + 1))
print("saved boots", boots + 1)


def ask(link, packet):
    link.write(packet)
    if len(link.read(4) or b"") != 4:
        raise OSError("closed")


link = None
while True:
    print("measured 21")
    try:
        if link is None and wlan.isconnected():
            link = socket.socket()
            link.settimeout(1)
            link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
            ask(link, b"\x10\x0e\0\4MQTT\4\2\0\4\0\2" + name)
        if link:
            ask(link, b"\x32\x1a\0\x14plant/" + name + b"/temperature\0\x0121")
    except OSError:
        link.close()
        link = None
    time.sleep(0.5 + random.random() / 2)
"""


def test_the_campaigns_are_found():
    assert len(CAMPAIGNS) >= 10


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize(("page", "text"), CAMPAIGNS)
def test_printed_campaign_can_be_valid(page, text, tmp_path):
    for name, contents in {**example_files(page), "main.py": GREENHOUSE}.items():
        (tmp_path / name).write_text(contents, encoding="utf-8")
    text = text.replace("[under_test]\n", '[under_test]\nprogram = "main.py"\nfiles = { name = "{board}" }\n')
    (tmp_path / "printed.toml").write_text(text, encoding="utf-8")
    run = run_on_sim(tmp_path / "printed.toml")
    assert [(check["name"], check["detail"]) for check in run.checks if check["verdict"] != "valid"] == []
