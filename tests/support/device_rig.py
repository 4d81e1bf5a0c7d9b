"""A rig of modelled devices (device_model.py) for the real outage run: its injector, switches, observer and checks.

`run_outage_case(seed)` draws firmware, consoles and a fault plan, carries out the run in simulated time, and judges it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cache
from random import Random

from brownout import checkers
from brownout.config.campaign.file import FaultSpec, load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.campaign.under_test import PeriodicRequest, UnderTest
from brownout.config.rig.file import load_rig
from brownout.contracts import LinkCount, PowerState
from brownout.execution.faults.testbed import FaultGroups
from brownout.history.types import Crash
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import VirtualTimeTestbed
from brownout.subjects.own_firmware.lab.health import HealthCheckMixin
from brownout.subjects.own_firmware.lab.observer import BoardObserver
from brownout.subjects.own_firmware.lab.session import OutageSession
from brownout.subjects.own_firmware.lab.switches import ObservedBroker, ObservedLink, ObservedPower
from brownout.subjects.own_firmware.lab.trials import split_into_trials
from brownout.subjects.own_firmware.wizard.field_outages import FaultTargets
from brownout.subjects.own_firmware.wizard.wizard import build_campaign
from device_model import BUGS, DEFAULT_VALUES, STORAGE_BUGS, ConsoleModel, DeviceModel, FirmwareModel
from device_session import ANSWERS, LISTENING_BUGS, SESSION_BUGS
from device_subscriptions import HABITS, MAX_DELAY_S, SETUP_FILTER, SUBSCRIPTION_BUGS

HEALTH_CHECKS = {
    "line": ("line", "^measured "),
    "sent line": ("line", "^sent "),
    "topic": ("topic", "plant/{board}/degrees"),
    "http": ("http", "http://{address}/"),
}
POWER_KINDS = ("cut", "cycle", "blackout", "reset", "power_flap", "cut_mid_write")
OTHER_KINDS = (
    *("isolate", "isolate", "roaming", "link_flap", "loss", "unplug"),
    *("broker_kill", "broker_stall", "broker_off", "broker_refuse", "broker_drop", "retained_command"),
)
WAYS = ("dropped", "dropped", "resumes", "reset", "no internet")
COMMAND = ("plant/{board}/restart", "1")
# The faults that show a bug. Without help from these, few cases would.
KINDS_BY_BUG = {
    "never pings": "isolate",
    "asks for the time once": "isolate",
    "never reconnects": "broker_kill",
    "stops without a network": "roaming",
    "connects only at boot": "broker_off",
    "takes a refusal as final": "broker_refuse",
    "subscribes once": "roaming",
    "stops answering": "broker_kill",
    "says online once": "broker_refuse",
    "obeys retained commands": "retained_command",
    "retries in lockstep": "broker_kill",
    "resets on flicker": "power_flap",
    "waits for CONNACK": "broker_refuse",
    "leaks with each reconnect": "broker_drop",
    "counts its tries": "broker_refuse",
    "keeps reconnecting": "isolate",
    "configures once": "broker_kill",
    "opens one connection again": "broker_refuse",
    "floods the broker": "broker_kill",
    "dies of a closed login": "broker_refuse",
    "ignores the end of the stream": "broker_drop",
    "forgets one topic": "broker_kill",
    "trusts its session": "broker_kill",
}
REASONS_BY_BUG = {
    "waits for CONNACK": ("no answer",),
    "takes a refusal as final": ("unavailable",),
    "dies of a closed login": ("closed", "closed afterwards"),
}
REASONS = ("unavailable", "unavailable", "no answer", "closed", "closed afterwards")
SESSIONS_BY_BUG = {"configures once": "configures", "opens one connection again": "two", "keeps reconnecting": ""}


class ModelPowerSwitch:
    """A stuck switch reports that it is off, and keeps feeding the board."""

    def __init__(self, rig):
        self.rig = rig

    def off(self, boards):
        self.rig.has_failed |= bool(boards) and self.rig.defect == "stuck switch"
        for board in boards if self.rig.defect != "stuck switch" else ():
            self.rig.devices[board].power_off()
        self.rig.wait_for_switch()

    def on(self, boards):
        if boards:
            self.rig.wait_for_switch()
        for board in boards:
            self.rig.devices[board].power_on()

    def state(self, boards):
        return {board: PowerState(board, self.rig.devices[board].has_power) for board in boards}

    def reset(self, boards):
        for device in (self.rig.devices[board] for board in boards):
            if device.has_power:
                device.power_off()
                device.power_on()

    def cut_mid_write(self, board, *, operation, byte):
        self.rig.devices[board].cuts_at_write = operation > 0


class ModelLinks:
    """With the defect "leaky link", rules match nothing."""

    def __init__(self, rig):
        self.rig, self.rules = rig, {}

    def apply(self, rules):
        self.rig.has_failed |= self.rig.defect == "leaky link"
        for rule in rules:
            if rule.action == "expire":
                for board in rule.sources:
                    self.rig.devices[board].session.expire()
                continue
            boards = [name for name in self.rig.names if name in rule.sources and self.rig.defect != "leaky link"]
            kind = "network" if rule.action in ("reset", "mute", "suspend", "forget", "offline") else "bad network"
            self.rules[rule.id] = (boards if len(rule.sources) <= len(rule.targets) else [], kind)
            for board in self.rules[rule.id][0]:
                self.rig.devices[board].start_disruption(kind)
                if kind == "network":
                    self.rig.devices[board].session.cut(is_silent=rule.action != "reset", action=rule.action)
                    self.rig.devices[board].session.link_actions[rule.id] = rule.action

    def clear(self, ids=None):
        for rule_id in [rule_id for rule_id in self.rules if ids is None or rule_id in ids]:
            boards, kind = self.rules.pop(rule_id)
            for board in boards:
                self.rig.devices[board].end_disruption(kind)
                self.rig.devices[board].session.link_actions.pop(rule_id, None)

    def counts(self, ids=None):
        return [
            LinkCount(rule_id, board, "host", 1, 0)
            for rule_id in ids
            if rule_id in self.rules
            for board in self.rules[rule_id][0]
        ]


class ModelBroker:
    def __init__(self, rig):
        self.rig, self.is_running = rig, True
        self.refused_logins = None  # while it refuses them: board -> count
        self.reason = ""
        self.retained_commands = {}  # board -> topic

    def _take_away(self, *, fires_wills):
        for device in self.rig.devices.values():
            if self.is_running and self.refused_logins is None:
                device.start_disruption("network")
            device.session.cut(fires_will=fires_wills and self.is_running)

    def stall(self):
        self._take_away(fires_wills=False)
        self.is_running, self.refused_logins, self.retained_commands = False, None, {}

    def kill(self):
        self.stall()
        for device in self.rig.devices.values():
            device.session.lose_retained_messages()

    switch_off = kill

    def drop_connections(self, *, in_order=False):
        for device in self.rig.devices.values():
            device.disruptions.append([self.rig.now_s, self.rig.now_s, "network"])
            if in_order:
                device.session.close_in_order()
            elif not device.session.is_dead:
                device.session.cut()

    def refuse_logins(self, reason):
        self.reason = reason
        counts = {name: 0 for name, device in self.rig.devices.items() if device.session.is_connected}
        self._take_away(fires_wills=True)
        self.refused_logins = counts

    def refuse_login(self, board):
        """Returns why this attempt was refused, if it was."""
        if self.refused_logins is not None:
            self.refused_logins[board] = self.refused_logins.get(board, 0) + 1
        return self.reason if self.refused_logins is not None else ""

    def start(self):
        for device in self.rig.devices.values() if not self.is_running or self.refused_logins is not None else ():
            device.end_disruption("network")
        self.is_running, self.refused_logins = True, None

    def state(self):
        sessions = {name: device.session for name, device in self.rig.devices.items()}
        return {
            "running": self.is_running,
            "refused_logins": self.refused_logins and dict(self.refused_logins),
            "connected": [name for name, session in sessions.items() if session.is_connected and not session.is_dead],
        }


class ModelCables:
    def __init__(self, rig):
        self.rig = rig

    def unplug(self, boards):
        for device in (self.rig.devices[board] for board in boards):
            if device.console.is_plugged:
                device.console.is_plugged = False
                device.start_disruption("cable")

    def plug(self, boards):
        for device in (self.rig.devices[board] for board in boards):
            if not device.console.is_plugged:
                device.console.is_plugged = True
                device.end_disruption("cable")

    def state(self, boards):
        return {board: self.rig.devices[board].console.is_plugged for board in boards}


class DeviceRig(HealthCheckMixin, VirtualTimeTestbed):
    """defect: what is wrong with the rig itself, if anything. lag_s: how long before a fault the host may begin it."""

    sites = conditions = supply = None

    def __init__(self, run_plan, firmwares, random, defect):
        super().__init__(run_plan, load_virtual_rig(), SimEngine())
        self.under_test, self.defect = run_plan.under_test, defect
        self.has_failed = False  # its defect has kept a fault from the boards
        self.progress = lambda *_: None
        self.switch_delay_s = random.choice((0.0, 0.0, 0.1, 0.5))
        self.closes_sockets = random.random() < 0.5  # of firmware that stops, as the host of a virtual board does
        self.lag_s = 1.0 + 3 * self.switch_delay_s
        self.observer = self.telemetry = BoardObserver(self.names, self.under_test, self.now_ns)
        self.observer.subscribe(self.cluster_state.on_events)
        self.last_output_ns = dict.fromkeys(self.names, 0)
        self.devices = {}
        for name, firmware in zip(self.names, firmwares, strict=True):
            delay_s, truncates_lines = random.choice((0.002, 0.002, 0.2, 0.7)), random.random() < 0.5
            loses_at_s = random.uniform(5, 5 + run_plan.duration_s) if defect == "lossy console" else None
            console = ConsoleModel(self, name, random, delay_s, truncates_lines, loses_at_s)
            self.devices[name] = DeviceModel(self, name, firmware, random, console)
        self.power = ObservedPower(ModelPowerSwitch(self), self.observer)
        self.link = ObservedLink(ModelLinks(self), self.observer, self.names, by_address=False)
        self.broker_model = ModelBroker(self)
        self.broker = ObservedBroker(self.broker_model, self.observer, self.names)
        self.cable = ModelCables(self)

    @property
    def groups(self):
        return FaultGroups(brokers=self, hardware=self, devices=self)

    # For devices.

    @property
    def now_s(self):
        return self.engine.now_ns / 1e9

    def call_at(self, at_s, function, *arguments):
        self.engine.call_at(int(at_s * 1e9), function, *arguments)

    def transmit(self, device):
        self.observer.on_mqtt_message(f"plant/{device.name}/degrees", b"21.5 on 3 of 4")
        if device.firmware.health_check == "http":
            self.observer.record_probe_answer(device.name, "works")

    def report_exit(self, board):
        self.observer.crashes.append(Crash(board, self.now_ns(), "exit code 1", ""))

    def wait_for_switch(self):
        if self.switch_delay_s:
            self.clock.sleep(self.switch_delay_s)

    # For the session and the faults.

    def __enter__(self):
        self.power.state(self.names)
        self.power.on(self.names)
        self.require_working_board()
        return self

    def __exit__(self, *_exception):
        pass

    connect = None

    def open_publisher(self):
        return lambda topic, text, _retain: self.devices[topic.split("/")[1]].session.receive_request(topic, text)

    def publish_retained_command(self, board, topic, text):
        topic = topic.replace("{board}", board)
        self.observer.sessions.add_command_topic(board, topic)
        if text:  # nobody knows what a command does, so it excuses silence while it stands
            self.devices[board].start_disruption("command")
        elif self.devices[board].has_disruption("command"):
            self.devices[board].end_disruption("command")
        if self.broker_model.is_running:
            self.broker_model.retained_commands[board] = topic if text else ""
            if text:
                self.devices[board].session.receive_command(topic, is_retained=False)
        return self.broker_model.is_running

    def collect_link_events(self):
        for device in self.devices.values():
            device.console.report_loss()

    def facts(self):
        return {"counts_connections": True}

    def last_facts(self):
        return {}

    def heal(self):
        self.link.clear()
        self.broker.start()
        self.cable.plug(self.names)
        self.power.on([name for name, state in self.power.state(self.names).items() if not state.on])
        return []

    def send_console_line(self, board, text):
        self.devices[board].receive(text)

    def wait_for_silence(self, board, for_s, timeout_s):
        until_s = self.now_s + timeout_s
        self.clock.sleep(for_s)
        while self.now_ns() - self.last_output_ns[board] < for_s * 1e9 and self.now_s < until_s:
            self.clock.sleep(for_s)
        return self.now_s < until_s

    def has_port(self, board):
        return self.devices[board].console.is_plugged

    def narrow_change(self, change):
        return None

    def wait_for_port_loss(self, board, timeout_s):
        return not self.devices[board].console.is_plugged

    def wait_for_power(self, board, *, on, within_s):
        until_s = self.now_s + within_s
        while self.power.state([board])[board].on != on:
            if self.now_s >= until_s:
                return False
            self.clock.sleep(0.2)
        return True

    def wait_for_broker(self, *, answers, within_s):
        return self.broker.state()["running"] == answers


class FaultAnnouncingRecorder(InMemoryRunRecorder):
    """Tells the devices when a fault begins that was planned to come alone."""

    def __init__(self, rig):
        super().__init__(rig.plan)
        self.rig, self._active_ids = rig, set()

    def append_fault(self, record):
        super().append_fault(record)
        if record.stage == "planned":
            for board in () if self._active_ids else record.boards or self.rig.names:
                self.rig.devices[board].note_fault_after_calm()
            self._active_ids.add(record.id)
        elif record.stage == "healed":
            self._active_ids.discard(record.id)


@cache
def load_virtual_rig():
    return load_rig("virtual")


@cache
def load_bundled_campaign():
    return load_campaign("outage")


def generate_firmware(random):
    """Sound firmware: it works again well within `back_within_s`, although its console and its switch are slow."""
    health_check, every_s = random.choice(list(HEALTH_CHECKS)), random.choice((1.0, 1.0, 2.0, 4.0))
    period_s, boot_s, retry_s = every_s * random.uniform(0.6, 1), random.uniform(0.1, 3), random.uniform(0.3, 2)
    startup_pause_s = random.choice((0.0, 0.0, 0.0, 2 * every_s + 1.5))
    has_banner = random.random() < 0.6
    has_local_work = health_check == "line" or random.random() < 0.5
    restarts_to_reconnect = has_banner and not (has_local_work or startup_pause_s) and random.random() < 0.3
    max_recovery_s = boot_s + startup_pause_s + retry_s + 3 * period_s + 1.5
    keep_alive_s = random.choice((0, 2, 5, 5, 15))
    return FirmwareModel(
        health_check=health_check,
        every_s=every_s,
        back_within_s=round(max_recovery_s + random.choice((0.1, 1.0, 6.0)), 1),
        period_s=period_s,
        boot_s=boot_s,
        startup_pause_s=startup_pause_s,
        retry_s=retry_s,
        has_banner=has_banner,
        has_local_work=has_local_work,
        restarts_to_reconnect=restarts_to_reconnect,
        writes_defaults=random.random() < 0.3,
        keys=tuple(random.sample(sorted(DEFAULT_VALUES), random.choice((0, 1, 2, 3)))),
        write_probability=random.choice((0.1, 0.5, 1.0)),
        keep_alive_s=keep_alive_s,
        notice_s=random.uniform(0.3, 1) * (2 * keep_alive_s or 20),
        has_will=random.random() < 0.5,
        answer=random.choice(("", "", *ANSWERS)),
        session=random.choice(("", "", "two", "configures", "renews")),
        logs_tracebacks=random.random() < 0.15,
        backs_off=random.random() < 0.15,
    )


def add_subscriptions(firmware, random):
    habit = random.choice(HABITS if firmware.bug in SUBSCRIPTION_BUGS else ("", "", *HABITS))
    if firmware.session == "renews" and (habit == "is late" or firmware.bug in SUBSCRIPTION_BUGS):
        firmware = replace(firmware, session="")  # none of its connections would last long enough
    return replace(
        firmware,
        habit="repeats" if habit == "widens" and firmware.bug in SUBSCRIPTION_BUGS else habit,
        subscription_delay_s=random.uniform(0, MAX_DELAY_S),
        keeps_session=firmware.bug == "trusts its session" or random.random() < 0.3,
        changes_client_id=random.random() < 0.3,
        speaks_mqtt_3_1=random.random() < 0.2,
    )


def plant_bug(firmware, random):
    bug = random.choice([bug for bug in BUGS if firmware.has_local_work or bug != "stops without a network"])
    if bug in STORAGE_BUGS:
        firmware = replace(firmware, keys=tuple(random.sample(sorted(DEFAULT_VALUES), 2)), write_probability=1.0)
    if bug in LISTENING_BUGS:
        keys = tuple(key for key in firmware.keys if key != "target")  # a campaign has only one `ask`
        firmware = replace(firmware, answer=random.choice(ANSWERS), keys=keys, restarts_to_reconnect=False)
    if bug in SESSION_BUGS or bug in KINDS_BY_BUG:  # a restart would cure it
        firmware = replace(firmware, restarts_to_reconnect=False, backs_off=False)
    return replace(
        firmware,
        bug=bug,
        session=SESSIONS_BY_BUG.get(bug, firmware.session),
        has_will=firmware.has_will or bug == "says online once",
        bug_at_s=random.choice((0.3, 1.0, random.uniform(0, 6), random.uniform(3, 12))),
        bug_boot=random.choice((0, 0, 1, 1, 2)),
        has_banner=firmware.has_banner or bug in ("reboots", "obeys retained commands"),
    )


def generate_faults(random, boards, bug):
    """Faults that overlap, follow each other at once or leave room. The first may be at second 0."""
    kinds = [random.choice(POWER_KINDS), *random.choices(POWER_KINDS + OTHER_KINDS, k=random.choice((0, 1, 2, 3)))]
    random.shuffle(kinds)
    if bug in KINDS_BY_BUG:
        kinds.insert(random.choice((0, len(kinds))), KINDS_BY_BUG[bug])
    faults, at_s = [], random.choice((0.0, 1.0, random.uniform(0, 10)))
    at_s += 10 if bug in KINDS_BY_BUG else 0  # after the device has shown what it does
    for kind in kinds:
        for_s = {"reset": 0.0, "power_flap": 0.0, "cycle": 0.3}.get(kind, random.choice((0.5, 2.0, 5.0, 12.0)))
        if for_s and kind == KINDS_BY_BUG.get(bug):
            for_s = random.choice((5.0, 12.0))
            if bug in ("connects only at boot", "asks for the time once"):
                faults.append(FaultSpec("fault", "cycle", round(at_s, 2), 0.3, select="all"))
        reason = random.choice(REASONS_BY_BUG.get(bug, REASONS))
        parameters = {
            "blackout": {"stagger_s": random.choice((0, 0, 0.5))},
            "power_flap": {"times": random.choice((3, 3, 7)), "period_s": random.choice((0.3, 1.0, 4.0))},
            "cut_mid_write": {"operation": 1, "byte": 0},
            "isolate": {"way": "no internet" if bug == "asks for the time once" else random.choice(WAYS)},
            "link_flap": {"times": 2},
            "loss": {"percent": 50},
            "broker_refuse": {"reason": reason, "tries": 8 if bug == "counts its tries" else random.choice((1, 1, 8))},
            "broker_drop": {"times": 12 if bug == "leaks with each reconnect" else random.choice((2, 12))},
            "retained_command": dict(zip(("topic", "text"), COMMAND, strict=True)),
        }.get(kind, {})
        if kind == "broker_drop" and (bug == "ignores the end of the stream" or random.random() < 0.3):
            parameters["way"] = "closed"
        select = None if kind.startswith("broker") else "all"
        if kind != "blackout" and select and random.random() < 0.6:
            select = (random.choice(boards),)
        faults.append(FaultSpec("fault", kind, round(at_s, 2), for_s, select=select, parameters=parameters))
        at_s += random.choice((0.0, for_s * random.random(), for_s, for_s + random.uniform(0, 10)))
    return faults


def generate_campaign(random, under_test, boards, bug, keep_alive_s):
    """Mostly a random plan; now and then the one that `brownout new outage` writes, or one of its trials."""
    if random.random() < 0.12:
        targets = FaultTargets(boards, boards, boards, load_virtual_rig().support, 3.0, True, COMMAND, keep_alive_s)
        targets = replace(targets, writes_flash=random.random() < 0.3)
        # A modelled device has no counters that `uptime` could wrap.
        campaign = build_campaign(under_test, replace(targets, has_uplink_switch=True, sleeps=True))
        return campaign if random.random() < 0.1 else random.choice(split_into_trials(campaign)).campaign
    faults = generate_faults(random, boards, bug)
    duration_s = max(fault.at_s + fault.for_s for fault in faults) + random.choice((0.1, 0.1, 3.0))
    duration_s += 45 if bug == "keeps reconnecting" else 0
    return replace(
        load_bundled_campaign(), voters=len(boards), under_test=under_test, faults=tuple(faults), duration_s=duration_s
    )


@dataclass
class OutageCase:
    seed: int
    rig: DeviceRig
    history: object
    checks: list
    verdict: str
    bug: str  # empty if it has none, or if that never struck
    planted_bug: str
    has_shown_bug: bool


def has_shown_lockstep(rig, history):
    """Whether a fleet with that bug retried three times in a broker outage, with no other fault before or during it."""
    devices = list(rig.devices.values())
    return (
        devices[0].firmware.bug == "retries in lockstep"
        and not devices[0].firmware.restarts_to_reconnect
        and [record.kind for record in history.faults[:1]] == ["broker_kill"]
        and history.faults[0].at_ns > 5e9
        and all(
            len(device.session.attempts_s) > 4 and device.disruptions[0][1] - device.disruptions[0][0] > 3.5
            for device in devices
        )
        and all(other[0] > device.disruptions[0][1] + 2 for device in devices for other in device.disruptions[1:])
    )


def run_outage_case(seed):
    random = Random(seed)
    firmware, boards = generate_firmware(random), ["b1", "b2"][: random.choice((1, 1, 1, 2))]
    faulty_firmware = plant_bug(firmware, random) if random.random() < 0.6 else firmware
    firmwares = random.sample([faulty_firmware, firmware][: len(boards)], len(boards))
    if faulty_firmware.bug == "retries in lockstep" or (not faulty_firmware.bug and random.random() < 0.03):
        boards = ["b1", "b2", "b3", "b4"]
        firmwares = [replace(faulty_firmware, session="", backs_off=False)] * 4  # which would be in step, too
    firmwares = [add_subscriptions(each, Random(f"{seed} {index}")) for index, each in enumerate(firmwares)]
    if faulty_firmware.answer and "target" not in faulty_firmware.keys:
        request = PeriodicRequest(1.0, "{count}", "plant/{board}/set")
    else:
        request = (
            PeriodicRequest(2.0, "set target t{count}") if "target" in faulty_firmware.keys + firmware.keys else None
        )
    under_test = UnderTest(
        works=HEALTH_CHECKS[firmware.health_check],
        alone=HEALTH_CHECKS["line"] if firmware.has_local_work else None,
        every_s=firmware.every_s,
        back_within_s=firmware.back_within_s,
        writes_within_s=6.0,
        ask=request,
        staggered=len(boards) > 2,
        backoff_s=20.0 if firmware.backs_off else 0.0,
        notice_within_s=random.choice((0.0, firmware.notice_s + 1)),
        stop_after_misses=random.choice((0, 0, 0, 1, 3)),
        optional_subscriptions=(SETUP_FILTER,),
    )
    defect = random.choice(("lossy console", "lossy console", "leaky link", "stuck switch", *[""] * 16))
    campaign = generate_campaign(random, under_test, boards, faulty_firmware.bug, firmware.keep_alive_s)
    run_plan = plan(campaign, load_virtual_rig(), seed)
    return judge_outage_run(seed, DeviceRig(run_plan, firmwares, random, defect))


def judge_outage_run(seed, rig):
    record, devices = FaultAnnouncingRecorder(rig), rig.devices.values()
    OutageSession(rig.plan, rig.rig, record, rig).run()
    history = record.history()
    times_s = [history.manifest[name] / 1e9 for name in ("began_ns", "healed_ns", "ended_ns")]
    has_shown_bug = any(device.has_shown_bug(*times_s) for device in devices) or has_shown_lockstep(rig, history)
    checks = checkers.run_checks(history)
    planted_bug = max(device.firmware.bug for device in devices)
    bug = planted_bug if any(device.has_misbehaved for device in devices) else ""
    return OutageCase(
        seed, rig, history, checks, str(checkers.overall_verdict(checks)), bug, planted_bug, has_shown_bug
    )
