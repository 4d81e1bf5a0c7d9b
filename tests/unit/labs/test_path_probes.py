"""What the probes of a gateway measure, and how the host sums that up."""

from random import Random

import pytest
from brownout.labs.bench.delay_log import DelayLog, Probe
from brownout.labs.bench.path_watch import ProbeReports
from brownout.on_gateway.path_probe import PROXY_AND_BROKER, SERIAL_AGENT

MS, SECOND = 10**6, 10**9
STEP_NS = SECOND // 3


def sum_up(delays_ms):
    log = DelayLog("east", PROXY_AND_BROKER, slow_from_ms=30)
    for index, delay_ms in enumerate(delays_ms):
        log.add(Probe(index * STEP_NS, int(delay_ms * MS)))
    return log


@pytest.mark.parametrize("seed", range(8))
def test_periods_keep_the_mean_and_cover_each_slow_time(seed):
    random, delays_ms, slow_indexes = Random(seed), [], []
    for _phase in range(12):
        level_ms, count = random.choice((0.3, 8, 80, 900)), random.randint(8, 60)
        slow_indexes += range(len(delays_ms) + 3, len(delays_ms) + count - 3) if level_ms > 30 else ()
        delays_ms += [level_ms * random.uniform(0.8, 1.2) for _ in range(count)]
    periods = sum_up(delays_ms).list_periods()
    assert sum(period.probes for period in periods) == len(delays_ms)
    assert sum(period.probes * period.mean_ms for period in periods) == pytest.approx(sum(delays_ms))
    assert max(period.worst_ms for period in periods) == pytest.approx(max(delays_ms))
    slow_periods = [period for period in periods if period.is_slow]
    for index in slow_indexes:
        assert any(period.from_ns <= index * STEP_NS <= period.until_ns for period in slow_periods)
    for period in slow_periods:
        assert delays_ms[period.from_ns // STEP_NS + 1] > 30


@pytest.mark.parametrize(("hitch_ms", "is_slow"), [(250, False), (400, True)])
def test_single_hitch_counts_only_if_it_outlasts_a_timeout(hitch_ms, is_slow):
    periods = sum_up([1] * 20 + [hitch_ms] + [1] * 20).list_periods()
    assert any(period.is_slow for period in periods) == is_slow


@pytest.mark.parametrize("pattern_ms", [[0.3], [8], [1] * 9 + [500] * 2], ids=["quiet", "busy", "flapping"])
def test_periods_of_a_long_run_stay_few(pattern_ms):
    probe_count = 3 * 1200
    assert len(sum_up((pattern_ms * probe_count)[:probe_count]).list_periods()) < 90


@pytest.mark.parametrize("seed", range(10))
def test_idle_time_does_not_get_the_load_of_a_busy_one(seed):
    draw = Random(seed)
    busy_from_s, busy_for_s, core_count = draw.randint(0, 400), draw.randint(5, 100), draw.choice([1, 2, 4, 8])
    log = DelayLog("east", PROXY_AND_BROKER, 30)
    for at_s in range(600):
        is_busy = busy_from_s <= at_s < busy_from_s + busy_for_s
        load = core_count * (draw.uniform(1.1, 5) if is_busy else draw.random())
        log.add(Probe(at_s * SECOND, SECOND // 2000, load))
    busy_periods = [period for period in log.list_periods() if period.load > core_count]
    busy_s = sum(period.until_ns - period.from_ns for period in busy_periods) / SECOND
    assert busy_for_s - 1 <= busy_s <= busy_for_s + 22


def make_report(now_s, answered=(), waiting_s=None, part=PROXY_AND_BROKER, **more):
    waiting = {} if waiting_s is None else {part: waiting_s}
    return {"now_s": now_s, "answered": {part: list(answered)}, "waiting": waiting, "load": 2.5, **more}


def test_late_report_is_dated_by_the_gateways_clock():
    states = []
    reports = ProbeReports("east", 30, lambda _state, at_ns: states.append(at_ns))
    reports.add(make_report(500, proxy={"state": {"messages": 100}, "at_s": 500}), 10 * SECOND)
    late_report = make_report(504, [(501, 2.5)], proxy={"state": {"messages": 900}, "at_s": 504})
    reports.add(late_report, 19 * SECOND)
    (period,), (standstill,) = reports.list_periods(), reports.list_standstills()
    assert (period.from_ns, period.until_ns, period.load) == (11 * SECOND, 13.5 * SECOND, 2.5)
    assert (period.messages_per_s, states) == (200, [10 * SECOND, 14 * SECOND])
    assert (standstill.what, standstill.from_ns, standstill.until_ns) == ("links' proxy", 11 * SECOND, 13.5 * SECOND)


@pytest.mark.parametrize(("part", "is_noticed"), [(PROXY_AND_BROKER, False), (SERIAL_AGENT, True)])
def test_planned_stall_of_the_broker_touches_no_probe(part, is_noticed):
    reports = ProbeReports("east", 30, lambda _state, _at_ns: None)
    reports.note_planned_stall(True, 10 * SECOND)
    reports.add(make_report(14, waiting_s=10.2, part=part), 14 * SECOND)
    assert bool(reports.list_standstills()) == bool(reports.list_periods()) == is_noticed
    reports.note_planned_stall(False, 15 * SECOND)
    reports.add(make_report(16, [(10.2, 4.8)], part=part), 16 * SECOND)
    assert bool(reports.list_standstills()) == is_noticed
    reports.add(make_report(30, [(20, 3)], part=part), 30 * SECOND)
    assert reports.list_standstills()[-1].from_ns == 20 * SECOND
