"""A value of any type that grows is a leak, and an alarm that does not last is withdrawn."""

from types import SimpleNamespace
from zlib import crc32

import pytest
from brownout import load_campaign, plan
from brownout.checkers.analysis.stats.rank_test import MAX_CHANCE
from brownout.cli.news import NewsPrinter
from brownout.history.cost_readings import MEMORY_GROWTH_KEY
from brownout.measuring.degradation.cost_table import COUNT, REQUESTS, SECONDS, TIME, CostTable, SeriesKey
from brownout.output.live.state import LiveState
from brownout.verdicts.streaming import decay_news
from cli_runner import run_brownout
from drawn_decays import simulate_night
from sim_runner import SIM_RIG

CAMPAIGN = SimpleNamespace(name="soak")


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("definition", "statement", "name"),
    [
        ("trail = ''", "global trail; trail += 'leak'", "{}.trail"),
        ("TRAIL = b''", "global TRAIL; TRAIL += b'leak'", "{}.TRAIL"),
        ("trail = ()", "global trail; trail += (1,)", "{}.trail"),
        ("trail = 1", "global trail; trail <<= 29", "{}.trail"),
        ("trail = ([], [])", "trail[0].append(1)", "{}.trail"),
        ("class Log:\n    text = ''", "Log.text += 'leak'", "Log.text"),
        ("class Log:\n    pass\nlog = Log()\nlog.text = ''", "log.text += 'leak'", "Log.text"),
        ("def note(lines=[]):\n    lines.append(1)", "note()", "{}.note"),
    ],
)
def test_growing_value_of_a_module_is_named_whatever_its_type(tmp_path, definition, statement, name):
    module = f"leak{crc32(definition.encode()) % 10_000}"  # a process keeps the protocols that it has loaded
    run_brownout("new", "protocol", module, folder=tmp_path, code=0)
    protocol = tmp_path / module / f"{module}.py"
    text = protocol.read_text().replace("    def on_tick(self):\n", f"    def on_tick(self):\n        {statement}\n")
    protocol.write_text(f"{text}\n{definition}\n")
    campaign = f'[campaign]\nname = "leaky"\nduration_s = 45\nvoters = 2\nprotocols = ["{module}.py"]\n'
    (tmp_path / module / "leaky.toml").write_text(campaign)
    history = simulate_night(plan(load_campaign(str(tmp_path / module / "leaky.toml")), SIM_RIG, 1))
    assert set(history.manifest[MEMORY_GROWTH_KEY].values()) == {name.format(module)}


def test_all_looks_together_have_a_part_of_the_chance_of_a_false_alarm():
    assert decay_news.LOOK_COUNT * decay_news.MAX_CHANCE_PER_LOOK <= MAX_CHANCE / 4


def look_at_messages(monkeypatch, counts, times_s):
    """The news of a run in which a board sends so many messages in each second."""
    watcher, news = decay_news.DecayNews(), []
    for at_s in times_s:
        bins = {
            (SeriesKey("messages", "b1"), TIME, index): {COUNT: count, SECONDS: 1, REQUESTS: 1}
            for index, count in enumerate(counts[:at_s])
        }
        monkeypatch.setattr(decay_news, "gather_costs", lambda _run, bins=bins: CostTable(list(range(300)), bins))
        run = SimpleNamespace(
            subject=SimpleNamespace(is_seen_from_outside=False),
            plan=SimpleNamespace(duration_s=len(counts)),
            piece=SimpleNamespace(until_ns=at_s),
            manifest=SimpleNamespace(rung="sim"),
            since_s=float,
        )
        news += watcher.report(run)
    return news


def test_alarm_is_withdrawn_while_the_run_goes_on(monkeypatch):
    news = look_at_messages(monkeypatch, [10] * 40 + [30] * 60 + [10] * 100, (60, 90, 150, 200))
    assert [(entry["at_s"], len(entry["decays"]), entry["withdrawn"]) for entry in news] == [
        (60, 1, []),
        (150, 0, ["messages"]),
    ]
    lines, printer, state = [], NewsPrinter(None, as_json=False), LiveState("run")
    for entry in news:
        printer.show(lines.append, CAMPAIGN, 1, entry)
        state.on_news(entry)
    printer.withdraw_alarms(lines.append, CAMPAIGN, 1, {"metrics": {"costs": {"decays": []}}})
    assert ["alarm about messages is withdrawn" in line for line in lines] == [False, True]
    assert "is withdrawn" in state.run["remarks"][-1]


@pytest.mark.parametrize("has_lasted", [False, True])
def test_alarm_that_the_verdict_lacks_is_withdrawn_at_the_end(monkeypatch, has_lasted):
    (alarm,) = look_at_messages(monkeypatch, [10] * 40 + [30] * 60, (60,))
    lines, printer = [], NewsPrinter(None, as_json=False)
    printer.show(lines.append, CAMPAIGN, 1, alarm)
    printer.withdraw_alarms(lines.append, CAMPAIGN, 1, {"metrics": {"costs": {"decays": alarm["decays"] * has_lasted}}})
    assert ("is withdrawn" in lines[-1]) != has_lasted
