"""A shrunk failure has no fault that its run lacked, says when its steps have gone stale, and is told whole."""

import json
import shutil
from dataclasses import replace
from pathlib import Path
from random import Random

import brownout
import pytest
from brownout.cli import main
from brownout.config.campaign.led_steps import Leading, Step
from brownout.config.campaign.toml_format import format_campaign
from brownout.labs.simulated.network import NetworkNoise
from brownout.search.shrink.failure_oracle import violated_checks
from brownout.search.shrink.reproduce.on_rig import iter_scripts
from brownout.search.shrink.shrink import shrink_run
from brownout.shrinking.explicit import FailedRun
from brownout.shrinking.recording import Recording
from sim_runner import SIM_RIG, find_check, run_on_sim

pytestmark = pytest.mark.rest

FOLDER = Path(__file__).with_name("wired")
# Each protocol is sound under power cuts, but not under partitions. Protocol -> the change that plants its bug.
BUGS = {
    "pump": ("self.drives = False", "self.drives = stored.get(ROLE) is not None"),
    "roll": ('codec.pack("u", (self.life,))', 'codec.pack("u", (0,))'),
    "relay": ("        elif fields[0] < self.number:\n            self._beat()\n", ""),
}
SEND = "        self.node.send(schema.ALL, BEAT, ("
HARMLESS_CHANGES = {
    "a longer timer": [("BEAT_MS = 100", "BEAT_MS = 150")],
    "a shorter timer": [("BEAT_MS = 100", "BEAT_MS = 40")],
    "a further field": [
        ('"),)\n', ' spare:u"),)\n'),
        *((f"BEAT, (self.{name},)", f"BEAT, (self.{name}, 0)") for name in ("drives", "life", "number")),
    ],
    "a repeated message": [(SEND, "        for _ in range(2):\n    " + SEND)],
    "a further write": [(SEND, '        self.node.persist(0x30001, b"%d" % self.node.now_ms)\n' + SEND)],
    "a new name": [('_beat", ', '_pulse", ')],
}  # fmt: skip
COUNT_STORE = '        store({f"count {line[\'from\']}": len(line["body"]["elements"])})\n'
ELEMENTS_STORE = '        store({f"of {line[\'from\']}": line["body"]["elements"]})\n'
ASK = '            out(send=peer, body={"type": "ask"'
# Change -> its texts, and the verdicts of a new file and of one from an earlier release.
PROGRAM_CHANGES = {
    "a longer timer": ([("BEAT_MS = 200", "BEAT_MS = 300")], "invalid", "invalid"),
    "a further field": ([('"ask", ', '"ask", "spare": 0, ')], "invalid", "invalid"),
    "a repeated message": ([(ASK, "            for _ in range(2):\n    " + ASK)], "invalid", "invalid"),
    "a further write": ([(COUNT_STORE, '        store({"last": 1})\n' + COUNT_STORE)], "valid", None),
    "a new name": ([('"ask"', '"query"')], "unknown", "valid"),
    "mended by its order": ([(COUNT_STORE + ELEMENTS_STORE, ELEMENTS_STORE + COUNT_STORE)], "valid", None),
    "no second write": ([(COUNT_STORE, "")], "unknown", "valid"),
}
INBOX = """
step = [
  { board = "b1", request = "add", key = "all", value = "7" },
  { wait_ms = 201 },
  { board = "b1", gets = "ask", sender = "b2" },
  { board = "b2", power = "off in a write", write = 2, byte = 3 },
  { board = "b2", gets = "copy", sender = "b1" },
]
campaign = { name = "inbox", duration_s = 0.5, voters = 2 }
leading = { arrive_within_ms = 3, lost_for_ms = 0, message_types = ["ask", "copy"] }
program = { run = ["python3", "inbox.py"] }
workload = { model = "set", operations_per_s = 2.0, mix = { read = 1 } }
checks = { converge_within_s = 1.0, operations_at_least = 0, allow_idle_faults = true }
"""


def write_campaign(folder, name, text, changes=()):
    shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
    source = (FOLDER / f"{name}.py").read_text(encoding="utf-8")
    for old, new in changes:
        source = source.replace(old, new)
    assert not changes or source != (FOLDER / f"{name}.py").read_text(encoding="utf-8")
    (folder / f"{name}.py").write_text(source, encoding="utf-8")
    (folder / "campaign.toml").write_text(text, encoding="utf-8")
    return brownout.read_campaign(folder / "campaign.toml")


def draw_power_cuts(name, seed):
    """Each board is cut once, for longer than the protocols' timeouts. A request comes while the last one is off."""
    random, faults, end_s = Random(f"{name} {seed}"), [], 1.0
    board_count = random.choice((2, 3))
    for number in range(1, board_count + 1):
        at_s, for_s = round(end_s + random.uniform(0.3, 1.0), 2), round(random.uniform(1.2, 2.0), 2)
        faults.append(f'{{ kind = "cut", select = ["b{number}"], at_s = {at_s}, for_s = {for_s} }}')
        end_s = at_s + for_s
    load = "workload = { clients = 0 }"
    if name == "relay":
        load = f'operation = [{{ at_s = {end_s - 0.5:.2f}, operation = "raise", key = "k", boards = ["b1"] }}]'
    return f"""
        fault = [{", ".join(faults)}]
        {load}
        campaign = {{ name = "c", duration_s = {end_s + 2.5:.2f}, voters = {board_count}, protocols = ["{name}.py"] }}
        checks = {{ file = "check_{name}.py", converge_within_s = 1.0, operations_at_least = 0 }}
    """


def shrink_to_text(campaign, seed=1):
    run = run_on_sim(campaign, seed)
    assert run.verdict == "invalid"
    failed = FailedRun(dict(run.history.plan), NetworkNoise(), run.history, tuple(violated_checks(run)))
    result = shrink_run(failed, SIM_RIG, target=brownout.load_rig("virtual"))
    return format_campaign(result.campaign, is_compact=True)


def find_left_steps(run):
    return find_check(run, "order")["metrics"].get("left_steps")


@pytest.mark.parametrize("seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 16))])
@pytest.mark.parametrize("name", BUGS)
def test_result_fails_with_the_bug_and_passes_once_mended(tmp_path, name, seed):
    text = shrink_to_text(write_campaign(tmp_path, name, draw_power_cuts(name, seed), [BUGS[name]]), seed)
    faulty = write_campaign(tmp_path, name, text, [BUGS[name]])
    assert any(step.power for step in faulty.steps) and not any(step.faulty_links for step in faulty.steps)
    run = run_on_sim(faulty, seed + 100)
    assert run.verdict == "invalid" and not find_left_steps(run)
    assert run_on_sim(write_campaign(tmp_path, name, text), seed + 100).verdict == "valid"


def test_short_split_is_not_made_longer(tmp_path):
    split = 'fault = [{ kind = "split", groups = [["b1"], ["b2"]], at_s = 0.9, for_s = 0.25 }, '
    text = draw_power_cuts("pump", 1).replace("fault = [", split).replace("voters = 3", "voters = 2")
    text = shrink_to_text(write_campaign(tmp_path, "pump", text.replace('["b3"]', '["b2"]'), [BUGS["pump"]]))
    mended = write_campaign(tmp_path, "pump", text)
    assert mended.leading.lost_for_ms == 0 and all(link.lost_for_ms <= 250 for link in mended.leading.link)
    assert run_on_sim(mended).verdict == "valid"


@pytest.mark.parametrize(("lost_for_ms", "verdict"), [(0, "valid"), (150, "valid"), (2000, "invalid")])
def test_link_loses_unnamed_messages_only_as_long_as_allowed(tmp_path, lost_for_ms, verdict):
    campaign = write_campaign(tmp_path, "pump", draw_power_cuts("pump", 1))
    led = replace(campaign, faults=(), duration_s=0.5, steps=(Step(wait_ms=1800),))
    assert run_on_sim(replace(led, leading=Leading(lost_for_ms=lost_for_ms))).verdict == verdict


@pytest.mark.parametrize("rig", ["sim", pytest.param("virtual", marks=pytest.mark.system)])
def test_message_on_its_way_arrives_after_the_last_step(tmp_path, rig):
    text = """
        step = [{ wait_ms = 200 }, { board = "b1", request = "raise", key = "k" }]
        leading = { lost_for_ms = 0 }
        campaign = { name = "c", duration_s = 0.5, voters = 3, protocols = ["relay.py"] }
        workload = { operations_per_s = 0.0 }
        checks = { file = "check_relay.py", converge_within_s = 2.0, operations_at_least = 0 }
    """
    run = brownout.run(write_campaign(tmp_path, "relay", text), brownout.load_rig(rig), 1, tmp_path / "runs")
    assert run.verdict == "valid"
    assert main(["replay", str(run.folder)]) == 0
    assert (
        run_on_sim(write_campaign(tmp_path, "relay", text.replace("lost_for_ms = 0", "lost_for_ms = 500"))).verdict
        == "invalid"
    )


@pytest.mark.parametrize(("fault", "is_late", "is_lost"), [
    ('kind = "reset", select = ["b1"]', False, False),
    ('kind = "delay", select = "all", ms = 80, for_s = 1', True, False),
    ('kind = "isolate", select = ["b1"], for_s = 1', False, True),
])  # fmt: skip
def test_record_has_what_the_faults_did_to_messages(tmp_path, fault, is_late, is_lost):
    text = f"fault = [{{ at_s = 1, {fault} }}]\nworkload = {{ clients = 0 }}\n"
    text += 'campaign = { name = "c", duration_s = 3, voters = 3, protocols = ["roll.py"] }'
    run_plan = brownout.plan(write_campaign(tmp_path, "roll", text), SIM_RIG, 1)
    leading = Recording(run_plan, SIM_RIG, None).measure_leading()
    assert leading.arrive_within_ms < 5 and leading.lost_for_ms == 0
    assert len(leading.link) == 6 * is_late + 4 * is_lost
    for link in leading.link:
        assert 80 < link.arrive_within_ms < 170 if is_late else link.arrive_within_ms is None
        assert 900 <= link.lost_for_ms <= 1020 and "b1" in link.name if is_lost else link.lost_for_ms == 0


@pytest.mark.parametrize("name", BUGS)
def test_changed_protocol_is_never_valid_without_a_word(tmp_path, name):
    text = shrink_to_text(write_campaign(tmp_path, name, draw_power_cuts(name, 1), [BUGS[name]]))
    for change, texts in HARMLESS_CHANGES.items():
        run = run_on_sim(write_campaign(tmp_path, name, text, [BUGS[name], *texts]))
        assert "crashes" not in violated_checks(run), change
        assert run.verdict == "invalid" or find_left_steps(run), change


@pytest.fixture(scope="module")
def shrunk_inbox(tmp_path_factory):
    """The text of a file that `shrink` has written."""
    folder = tmp_path_factory.mktemp("inbox")
    run = brownout.run(write_campaign(folder, "inbox", INBOX), SIM_RIG, 1, folder / "runs")
    assert main(["shrink", str(run.folder), "--rig", "virtual", "--out", str(folder / "minimal.toml")]) == 1
    text = (folder / "minimal.toml").read_text(encoding="utf-8")
    assert str(folder) not in text
    return text


@pytest.mark.parametrize("change", PROGRAM_CHANGES)
def test_changed_program_is_never_valid_without_a_word(tmp_path, shrunk_inbox, change):
    run = run_on_sim(write_campaign(tmp_path, "inbox", shrunk_inbox, PROGRAM_CHANGES[change][0]))
    assert run.verdict == "invalid" or find_left_steps(run)


@pytest.mark.parametrize("change", PROGRAM_CHANGES)
def test_stale_steps_are_unknown_and_earlier_files_get_the_warning(tmp_path, change):
    texts, verdict, earlier_verdict = PROGRAM_CHANGES[change]
    campaign = write_campaign(tmp_path, "inbox", INBOX, texts)
    assert run_on_sim(campaign).verdict == verdict
    if earlier_verdict is not None:
        run = run_on_sim(replace(campaign, leading=None))
        assert run.verdict == earlier_verdict and (run.verdict == "invalid" or find_left_steps(run))


@pytest.mark.parametrize(("leading", "exit_code"), [("leading = { lost_for_ms = 0 }", 3), ("", 0)])
def test_renamed_message_is_named_on_screen_in_json_and_in_junit(tmp_path, capsys, leading, exit_code):
    text = f"""
        step = [{{ wait_ms = 101 }}, {{ board = "b1", gets = "roll_pulse", sender = "b2" }}]
        {leading}
        campaign = {{ name = "c", duration_s = 0.5, voters = 2, protocols = ["roll.py"] }}
        workload = {{ clients = 0 }}
        checks = {{ file = "check_roll.py", allow_idle_faults = true }}
    """
    write_campaign(tmp_path, "roll", text)
    arguments = ["run", str(tmp_path / "campaign.toml"), "--rig", "sim", "--out", str(tmp_path / "runs")]
    assert main(arguments) == exit_code
    screen, (folder,) = capsys.readouterr().out, tmp_path.glob("runs/*-c-*")
    main(["report", str(folder), "--format", "junit"])
    for output in (screen, (folder / "verdict.json").read_text(encoding="utf-8"), capsys.readouterr().out):
        assert "number 2 of 2: the code no longer has the message roll_pulse" in output
        assert "correct that one" in output


def test_story_has_each_step_at_its_time_with_what_was_stored(tmp_path):
    campaign = write_campaign(tmp_path, "pump", draw_power_cuts("pump", 1), [BUGS["pump"]])
    steps = (Step(wait_ms=700), Step(board="b1", power="off"), Step(wait_ms=1000), Step(board="b1", power="on"))
    campaign = replace(campaign, voters=2, faults=(), duration_s=0.5, steps=steps, leading=Leading(arrive_within_ms=2))
    folder = brownout.run(campaign, SIM_RIG, 1, tmp_path / "runs").folder
    told = json.loads((folder / "causes.json").read_text(encoding="utf-8"))["shrunk"]["steps"]
    assert [
        (round(step["at_s"], 3), *step["boards"], step["effects"])
        for step in told
        if not step["label"].startswith("misses")
    ] == [
        (0.4, "b1", "claims 0 → 1"),
        (0.5, "b1", "claims 1 → 2; sends pump_beat"),
        (0.502, "b2", ""),  # without these two beats, b2 would claim the pump sooner
        (0.6, "b1", "drives False → True; stores 0x30000 = b'drives'; sends pump_beat"),
        (0.602, "b2", ""),
        (0.7, "b1", ""),
        (1.302, "b2", "claims 0 → 2"),
        (1.402, "b2", "drives False → True; stores 0x30000 = b'drives'"),
        (1.7, "b1", "finds stored 0x30000 = b'drives'; claims 2 → 0; has drives True"),
    ]


def test_story_of_a_program_shows_its_stores(tmp_path, capsys):
    write_campaign(tmp_path, "inbox", INBOX)
    assert main(["run", str(tmp_path / "campaign.toml"), "--rig", "sim", "--out", str(tmp_path / "runs")]) == 1
    output = capsys.readouterr().out
    assert 'gets copy {"type":"copy","elements":["7"]} from b1: stores count b1 = 1; loses power' in output
    assert "b2  restarts: finds stored count b1 = 1\n" in output


def test_script_for_boards_keeps_its_requests_and_ends_after_the_violation(tmp_path):
    campaign = write_campaign(tmp_path, "relay", draw_power_cuts("relay", 1))
    (request,) = campaign.workload.operations
    (script,) = iter_scripts(campaign.doing([request, replace(request, at_s=request.at_s + 2)]), request.at_s + 0.1)
    assert script.workload.operations == (request,)
    assert script.duration_s == pytest.approx(request.at_s + 1.1)
