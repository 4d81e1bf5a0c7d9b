"""Unchanged MicroPython programs in the simulator: what they can use, what is refused, and searching them."""

from __future__ import annotations

import csv
import os
import signal
from pathlib import Path

import pytest
from brownout import load_campaign, load_rig, plan, read_campaign, simulate
from brownout.checkers import run_checks
from brownout.config.faults.outage_kinds import group_into_outages, name_outage
from brownout.contracts import quiet
from brownout.history.folder import load_history
from brownout.labs.components.flash_image import ROM
from brownout.labs.run_part import RunPart
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.search.outage_variations import draw_outage_campaign
from cli_runner import run_brownout, run_brownout_json

pytestmark = pytest.mark.rest
CAMPAIGN = """
fault = [{faults}]
[campaign]
name = "small"
duration_s = {duration_s}
boards = {boards}
[checks]
converge_within_s = 2
[under_test]
program = "app"
works = {{ line = "^alive" }}
every_s = 2
back_within_s = 10
{keys}
"""
ORDINARY_LINES = [
    "saw after deep sleep: b'kept'",
    "saw the watchdog: True",
    "saw loops end",
    "saw results: [1, ZeroDivisionError('divide by zero',)]",
    "saw a cancellation: 2",
    "saw a timeout: True",
    "saw an echo: b'HELLO\\n' 6000",
    "saw an error: ECONNRESET",
    "saw an error: ETIMEDOUT",
]


def write_campaign(folder, source, faults="", keys="", boards=2, duration_s=6):
    (folder / "app").mkdir(exist_ok=True)
    (folder / "app" / "main.py").write_text(source)
    (folder / "small.toml").write_text(CAMPAIGN.format(faults=faults, keys=keys, boards=boards, duration_s=duration_s))
    return read_campaign(folder / "small.toml")


def simulate_campaign(campaign, seed=1):
    return simulate(plan(campaign, load_rig("sim"), seed), load_rig("sim"))


def list_lines(history, start):
    texts = (event.fields["text"] for event in history.events if (event.kind, event.board) == ("line", "b1"))
    return [text for text in texts if text.startswith(start)]


@pytest.fixture
def ordinary(tmp_path):
    source = (Path(__file__).parent / "devices" / "ordinary" / "main.py").read_text()
    return simulate_campaign(write_campaign(tmp_path, source, duration_s=12)).history


def test_what_ordinary_programs_use_works(ordinary):
    assert list_lines(ordinary, "saw") == ORDINARY_LINES


@pytest.mark.system
@pytest.mark.long
def test_virtual_board_sees_the_same_and_has_as_much_memory(tmp_path, ordinary):
    run_brownout("run", "small.toml", "--rig", "virtual", folder=tmp_path)
    history = load_history(max((tmp_path / "runs").iterdir()))
    assert list_lines(history, "saw") == ORDINARY_LINES
    free_bytes, simulated_bytes = (int(list_lines(one, "free")[0].split()[1]) for one in (history, ordinary))
    assert simulated_bytes == pytest.approx(free_bytes, abs=8192)  # the table of names grows in steps of that size


CHANCE = """
import os, random, time, machine
random.seed()
machine.Timer(0, period=500, callback=lambda _: print("alive", rounds, random.random(), os.urandom(4), time.time_ns()))
rounds = 0
while True:
    rounds += 1
    if rounds % 9000 == 0:
        with open("rounds", "w") as file:
            file.write(str(rounds))
"""


def test_seed_decides_everything_with_or_without_a_folder(tmp_path):
    campaign = write_campaign(
        tmp_path, CHANCE, '{ kind = "cut_mid_write", at_s = 1, for_s = 1 }', boards=1, duration_s=2
    )
    first, other = simulate_campaign(campaign), simulate_campaign(campaign, seed=2)
    document = run_brownout_json(tmp_path, "run", "small.toml", "--rig", "sim", "--seed", "1", allowed_codes=(0,))
    assert document["trace_hash"] == first.trace_hash != other.trace_hash


WRITER = """
import hashlib, io, machine, os, time, vfs
{preparation}
machine.RTC().datetime((2030, 5, 6, 0, 7, 8, 9, 0))
start_s = time.time()
for name, mode, opener in (("a", "w", open), ("b", "ab", io.open), ("c", "w", open), ("c", "r+", open)):
    with opener(name, mode) as file:
        file.write("x" * 2000)
    time.sleep(1)
open("a").read()
os.rename("b", "renamed")
print("dates", [os.stat(name)[8] - start_s for name in ("a", "renamed", "c")])
block, digest = bytearray(4096), hashlib.sha256()
for number in range(bdev.ioctl(4, 0)):
    bdev.readblocks(number, block, 0)
    digest.update(block)
print("flash", digest.digest().hex())
while True:
    print("alive")
    time.sleep(1)
"""


@pytest.mark.parametrize(
    "preparation",
    [
        "",
        "vfs.umount('/'); vfs.VfsLfs2.mkfs(bdev); vfs.mount(vfs.VfsLfs2(bdev), '/')",
        "os.umount('/'); os.VfsLfs2.mkfs(bdev); os.mount(os.VfsLfs2(bdev), '/')",
        "os.umount('/'); os.VfsLfs2.mkfs(bdev); os.mount(bdev, '/')",
    ],
    ids=["as booted", "formatted with vfs", "formatted with os", "mounted as a device"],
)
def test_files_have_the_boards_dates_and_the_flash_repeats_exactly(tmp_path, preparation):
    campaign = write_campaign(tmp_path, WRITER.format(preparation=preparation), boards=1, duration_s=2)
    first, second = (simulate_campaign(campaign).history for _ in range(2))
    assert list_lines(first, "flash")[0] == list_lines(second, "flash")[0]
    assert list_lines(first, "dates") == ["dates [0, 1, 3]"]


@pytest.mark.repeats(keep=5)
@pytest.mark.parametrize(
    "fault",
    [
        '"pause", for_s = 1', '"unplug", for_s = 1', '"sag", for_s = 1, to_v = 2.2', '"reset"', '"uptime", for_s = 5',
        '"broker_stall", for_s = 2', '"broker_off", for_s = 2', '"broker_refuse", for_s = 1', '"roaming", for_s = 2',
        '"broker_drop", for_s = 2, times = 2', '"delay", for_s = 2, ms = 50', '"link_flap", times = 2, for_s = 2',
        '"retained_command", for_s = 1, topic = "set", text = "1"', '"bandwidth", for_s = 2, bytes_per_s = 4000',
    ],
)  # fmt: skip
@pytest.mark.rest
def test_each_fault_is_proven_and_survived(tmp_path, fault):
    text = Path(load_campaign("outage").source).read_text().partition("[[fault]]")[0]
    text = text.replace('"thermometer"', f"'{load_campaign('outage').under_test.program}'")
    text = text.replace("boards = 3", "boards = 2").replace("44.0", "8")
    (tmp_path / "one.toml").write_text(f"fault = [{{ at_s = 1, kind = {fault} }}]\n{text}")
    checks = simulate_campaign(read_campaign(tmp_path / "one.toml")).found
    assert next(check for check in checks if check.name == "faults").verdict == "valid", checks
    assert not [check for check in checks if check.verdict == "invalid"]


def test_ctrl_c_inside_a_turn_does_not_hang_the_board(tmp_path):
    source = "import time\nfor count in range(999): print('alive', count), time.sleep(1)"
    campaign = write_campaign(tmp_path, source, '{ kind = "cycle", at_s = 1 }', boards=1, duration_s=60)
    run_plan = plan(campaign, load_rig("sim"), 1)
    recorder = InMemoryRunRecorder(run_plan)
    session = RunPart.of(run_plan.subject).create_simulation(run_plan, load_rig("sim"), recorder, quiet)
    session.testbed.observer.subscribe(
        lambda events: events[0].fields.get("text") == "alive 9" and signal.raise_signal(signal.SIGINT)
    )
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    try:
        with pytest.raises(KeyboardInterrupt):
            session.run()
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    assert {check.verdict for check in run_checks(recorder.history())} == {"valid"}


MQTT_5_LOGIN = r"""import socket
link = socket.socket()
link.connect(("broker.example", 1883))
link.write(b"\x10\x0e\0\4MQTT\5\2\0\0\0\0\1a")
"""
THREADS = """
import _thread, random, time
lock, total = _thread.allocate_lock(), 0
def add(name):
    global total
    for _ in range(20):
        with lock:
            before, garbage = total, bytes(20000)
            time.sleep_ms(random.randint(1, 30))
            total = before + 1
        print("added", name, time.ticks_us(), total)
        time.sleep_ms(random.randint(0, 60))
def report():
    while True: print("alive", total), time.sleep(1)
for name in "ab":
    _thread.start_new_thread(add, (name,))
_thread.start_new_thread(report, ())
while total < 3: pass
add("main")
"""


def test_threads_take_turns_repeatably_and_outlive_main(tmp_path):
    campaign = write_campaign(tmp_path, THREADS, boards=1)
    first, second = (list_lines(simulate_campaign(campaign).history, "a") for _ in range(2))
    assert first == second
    assert first[-1] == "alive 60"
    assert {line.split()[1] for line in first[:20]} >= {"a", "b", "main"}


LARGEST_BUFFER = """import time
for size_kib in range(200, 0, -2):
    try:
        bytearray(1024 * size_kib)
        break
    except MemoryError:
        pass
while True: print("alive", size_kib), time.sleep(1)
"""


def test_largest_buffer_is_most_of_what_an_esp32_has_free(tmp_path):
    history = simulate_campaign(write_campaign(tmp_path, LARGEST_BUFFER, boards=1)).history
    assert 92 <= int(list_lines(history, "alive")[0].split()[1]) <= 140


# Each further `map` moves the last call of the recursion against the limit of the stack.
OVERFLOW = """import time, machine
def walk(depth): return 1 + walk(depth - 1) if {condition} else 0
def overflow(padding):
    if padding: return next(map(overflow, [padding - 1]))
    try: walk(50000)
    except RuntimeError: pass
for padding in range(8):
    beats = []
    {statements}
    while len(beats) < 2: pass
    timer.deinit()
while True: print("alive"), time.sleep(1)
"""
START_TIMER = "timer = machine.Timer(-1, period=10, callback=beats.append)"


@pytest.mark.parametrize(("condition", "statements"), [
    ("depth", f"{START_TIMER}; overflow(padding)"),
    ("depth and depth > 0 and depth > -1", f"overflow(padding); {START_TIMER}"),
    ("depth and depth > 0", f"{START_TIMER}; overflow(padding); time.sleep_ms(5)"),
])  # fmt: skip
def test_time_goes_on_after_a_stack_overflow(tmp_path, condition, statements):
    source = OVERFLOW.format(condition=condition, statements=statements)
    assert list_lines(simulate_campaign(write_campaign(tmp_path, source, boards=1)).history, "alive")


STUCK_CALLBACK = """import machine
def spin(_timer):
    while True: pass
machine.Timer(0, period=50, callback=spin)
spin(None)
"""


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        (MQTT_5_LOGIN, "speaks MQTT 5"),
        pytest.param(STUCK_CALLBACK, "loops without a pause", marks=pytest.mark.long),
    ],
    ids=["mqtt5", "callback"],
)
def test_what_cannot_be_simulated_is_refused(tmp_path, source, reason):
    write_campaign(tmp_path, f"print('alive')\n{source}")
    error = run_brownout("run", "small.toml", "--rig", "sim", folder=tmp_path, code=2).stderr.splitlines()[-1]
    assert reason in error
    assert "--rig virtual" in error


# Of two changes with the same number, each lamp keeps its own, unless it compares the owners too.
TIE = """
import espnow, machine, network
network.WLAN(0).active(True)
radio, state = espnow.ESPNow(), bytes(2)
radio.active(True)
radio.add_peer(b"\\xff" * 6)
def press(_pin):
    global state
    state = bytes([state[0] + 1, machine.unique_id()[-1]])
machine.Pin(0).irq(press, machine.Pin.IRQ_FALLING)
machine.Timer(0, period=300, callback=lambda _: (print("alive", state.hex()), radio.send(b"\\xff" * 6, state)))
for _sender, message in radio:
    if bytes(message[:COMPARED]) > state[:COMPARED]:
        state = bytes(message)
"""
TIE_KEYS = 'by_kind = true\nstate = { line = "^alive (?P<value>.+)" }\ninputs = [{ each_fault = true, pin = 0 }]'
SPLIT = '{ kind = "split", groups = [["b1"], ["b2"]], at_s = 1, for_s = 4 }'


@pytest.mark.long
def test_explore_finds_a_tie_that_shrinks_and_that_its_twin_settles(tmp_path):
    write_campaign(tmp_path, f"COMPARED = 1{TIE}", SPLIT, TIE_KEYS)
    result = run_brownout_json(tmp_path, "explore", "small.toml", "--jobs", "1", "--seeds", "1-30", allowed_codes=(1,))
    assert result["unrepeatable"] is None
    seed = str(result["violations"][0]["seed"])
    assert "still shows" in run_brownout("explore", "small.toml", "--seed", seed, folder=tmp_path, code=1).stdout
    shrunk = run_brownout_json(tmp_path, "shrink", allowed_codes=(1,))
    assert shrunk["after"]["inputs"] == 2
    assert shrunk["after"]["faults"] <= 1, "two presses between two broadcasts make a tie even without the split"
    assert 'program = "app"' in (tmp_path / "minimal.toml").read_text()
    run_brownout("run", "minimal.toml", "--rig", "sim", folder=tmp_path, code=1)
    write_campaign(tmp_path, f"COMPARED = 2{TIE}", SPLIT, TIE_KEYS)
    run_brownout("run", "minimal.toml", "--rig", "sim", folder=tmp_path, code=0)
    run_brownout("explore", "small.toml", "--seed", seed, folder=tmp_path, code=0)


@pytest.mark.long
def test_explore_counts_the_time_of_the_interpreters(tmp_path):
    write_campaign(tmp_path, "import time\nwhile True: print('alive', sum(range(2000000))), time.sleep(1)", boards=1)
    before_s = os.times().children_user
    result = run_brownout_json(tmp_path, "explore", "small.toml", "--jobs", "1", "--seeds", "1-1")
    # The figure counts each seed once, and the first is run a second time to see whether it repeats.
    assert result["processor_seconds"] >= 0.25 * (os.times().children_user - before_s) > 0


def test_variations_keep_the_kinds_of_outage_and_can_be_planned():
    campaign = load_campaign("outage")
    kinds, drawn_kinds = {*map(name_outage, group_into_outages(campaign.faults))}, set()
    for seed in range(100):
        faults = plan(draw_outage_campaign(campaign, ["b1", "b2", "b3"], seed), load_rig("sim"), seed).faults
        drawn_kinds.update(map(name_outage, group_into_outages(faults)))
    assert drawn_kinds == kinds | {"loss", "delay"}


@pytest.mark.rest
def test_study_has_figures_although_kinds_are_tried_apart(tmp_path):
    write_campaign(
        tmp_path, f"COMPARED = 2{TIE}", SPLIT + ', { kind = "cycle", select = ["b2"], at_s = 5.5 }', TIE_KEYS
    )
    run_brownout("sweep", "small.toml", "--seeds", "1-1", "--jobs", "1", code=0, folder=tmp_path)
    (row,) = csv.DictReader((tmp_path / "studies" / "small" / "runs.csv").read_text().splitlines())
    assert 2000 < float(row["longest_spread_ms"]) < 2700  # from the middle of the partition until just after it
    assert 450 <= float(row["longest_recovery_ms"]) < 650  # a boot, and one period of the timer
    assert not row.get("messages_sent")


def test_place_of_the_installation_changes_no_run(tmp_path, monkeypatch):
    source = "import gc, time\nwhile True:\n    print('alive', gc.mem_free())\n    time.sleep(1)\n"
    campaign = write_campaign(tmp_path, source, boards=1, duration_s=2)
    usual = simulate_campaign(campaign)
    elsewhere = tmp_path / ("long-name-" * 10)
    elsewhere.symlink_to(ROM)
    for module in ("program_board", "simulated.lab"):
        monkeypatch.setattr(f"brownout.subjects.own_firmware.boards.{module}.ROM", elsewhere)
    assert list_lines(simulate_campaign(campaign).history, "alive") == list_lines(usual.history, "alive")


BUSY = """
import machine, time
started_us = time.ticks_us()
for _ in range(20000):
    pass
print("took", time.ticks_diff(time.ticks_us(), started_us))
place, places = 0, set()
machine.Timer(0, period=7, callback=lambda _: places.add(place))
while True:
    for count in range(9000):
        place = count % 4
    print("alive", sorted(places))
"""


def test_each_branch_of_a_busy_program_takes_its_time_and_can_be_interrupted(tmp_path):
    history = simulate_campaign(write_campaign(tmp_path, BUSY, boards=1, duration_s=1)).history
    assert int(list_lines(history, "took")[0].split()[1]) == pytest.approx(20000 * 10, rel=0.01)
    assert list_lines(history, "alive")[-1] == "alive [0, 1, 2, 3]"
