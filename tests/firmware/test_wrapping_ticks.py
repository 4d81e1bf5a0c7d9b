"""Shell, ports and transports after weeks of uptime, under the real MicroPython and in virtual time.

On a 32-bit board, `ticks_ms` returns to 0 after 12.4 days, and the difference of two ticks turns negative after 6.2.
"""

import pytest
from lwip_board import IDLE_SETTINGS, run_board_script

PERIOD_MS = 2**30
DAY_MS = 86_400_000
SPANS_IN_DAYS = [6.3, 12.4, 19]


@pytest.mark.rest
@pytest.mark.parametrize("chip", ["esp32", "rp2"])
def test_board_does_the_same_across_both_wraps(run_micropython, chip):
    script = """
Link.first_ticks = {first_ticks}
Port.entropy = lambda _port: 1
board = boot(tick_ms=100, metrics_period_ms=60000)
Link.silent = (2000, 19000)
run(board, 24000)
report(writes=Link.writes, topics=[topic.decode() for topic, _ in Link.published], attempts=board.mqtt.attempts)
"""
    young, *aged = (
        run_board_script(run_micropython, chip, script.format(first_ticks=first_ticks))
        for first_ticks in (0, PERIOD_MS // 2 - 1500, PERIOD_MS - 1500, PERIOD_MS - 18000)
    )
    assert young[1]["attempts"] > 1 and young[1]["writes"][-1] > 23000
    assert aged == [young] * 3


@pytest.mark.rest
@pytest.mark.parametrize("days", SPANS_IN_DAYS)
def test_events_are_sent_after_a_long_absence_of_the_broker(run_micropython, days):
    script = f"""
board = boot({IDLE_SETTINGS}, wifi=None)
run(board, 1000)
started_ms = Link.now_ms - board.now()
Link.silent = (1000, {round(days * DAY_MS)})
board.mqtt.publish("waiting", b"", 1)
run(board, 20000)
while Link.now_ms < Link.silent[1]:  # the loop goes on turning, but a test cannot wait for every turn
    Link.now_ms = min(Link.now_ms + {DAY_MS}, Link.silent[1])
    Link.held.clear()
    run(board, Link.now_ms + 1)
run(board, Link.now_ms + 10000)
report(count=[topic for topic, _ in Link.published].count(b"waiting"), lag_ms=Link.now_ms - started_ms - board.now())
"""
    assert run_board_script(run_micropython, "esp32", script)[1] == {"count": 1, "lag_ms": 0}


@pytest.mark.rest
@pytest.mark.parametrize("days", SPANS_IN_DAYS)
def test_board_reconnects_at_once_after_a_long_connection(run_micropython, days):
    script = f"""
Link.refusal = 3  # the pause between attempts grows to its limit
board = boot({IDLE_SETTINGS}, wifi=None)
run(board, 30000)
Link.refusal = 0
run(board, 35000)
was_connected = board.mqtt.connected
Link.now_ms += {round(days * DAY_MS)}
board.mqtt._end(OSError("lost"))
board._last_ticks = lwip.ticks_ms()
run(board, Link.now_ms + 500)
report(was_connected=was_connected, is_connected=board.mqtt.connected)
"""
    assert run_board_script(run_micropython, "esp32", script)[1] == {"was_connected": True, "is_connected": True}


@pytest.mark.parametrize("has_blocked", [False, True])
def test_esp32_console_writes_at_every_age(run_micropython, has_blocked):
    script = f"""
from brownout_node.ports import chip

class Driver:
    wait_ms = {500 * has_blocked}
    def write(self, data):
        Link.now_ms += self.wait_ms
        return len(data)
    def ipoll(self, _wait_ms):
        return [True]

console = chip.Console(64, 64)
console._output = console._output_poll = driver = Driver()
console.write(b"first")
driver.wait_ms = 0
counts = []
for days in {SPANS_IN_DAYS}:
    Link.now_ms = int(days * {DAY_MS})
    counts.append(console.write(b"hello"))
report(counts=counts)
"""
    assert run_board_script(run_micropython, "esp32", script)[1] == {"counts": [5, 5, 5]}
