"""The steps of `brownout new outage` that real and virtual boards share: the questions, and what is printed."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from ..config.rig.file import Rig, parse_rig
from ..config.rig.health_checks import RUNNING_SIGN
from ..history.stand_ins import StandIns
from ..subjects.own_firmware.lab.health import describe_unsupported_protocol
from ..subjects.own_firmware.projects.imitated_links import (
    ESP_NOW,
    IMITATED_LINK_NOTE,
    TCP,
    UDP,
    WEB,
    list_imitated_links,
)
from ..subjects.own_firmware.wizard.boot_check import BootTrier, interview_until_it_boots
from ..subjects.own_firmware.wizard.field_outages import (
    MAX_WATCHED_KEEP_ALIVE_S,
    FaultTargets,
    find_holding_time_s,
    find_watching_time_s,
)
from ..subjects.own_firmware.wizard.listening import OutputCapture
from ..subjects.own_firmware.wizard.storage_patterns import describe_stored_value_coverage
from ..subjects.own_firmware.wizard.wizard import Interview, PatternOptions, interview_user
from ..util.toml_reader import TomlTable, parse_toml
from .printing import echo_line, format_shell_command

RIG_FILE = Path("rig.toml")


@dataclass(frozen=True)
class CampaignOptions:
    """What the command line says about the campaign, whichever boards it is for."""

    path: Path
    patterns: PatternOptions
    long_outage_s: float
    night: bool
    stand_ins: StandIns = field(default_factory=StandIns)


def interview_with_notes(
    observations: OutputCapture, given_patterns: PatternOptions, try_boot: BootTrier | None = None
) -> Interview:
    """Also prints notes. Raises UsageError if one of the user's patterns is too slow for a line that was heard."""
    for protocol in sorted(observations.unsupported_protocols):
        echo_line(f"note      {describe_unsupported_protocol(protocol)}", err=True)
    if try_boot is None:
        interview = interview_user(observations, given_patterns, _prompt_for_choice)
    else:
        notify = partial(echo_line, err=True)
        interview = interview_until_it_boots(observations, given_patterns, _prompt_for_choice, try_boot, notify)
    notes = [
        *describe_stored_value_coverage(interview.under_test, observations.distinct_lines),
        *_describe_links(interview, observations),
        *_describe_signs_of_work(interview, observations),
        *_describe_cluster(interview),
    ]
    for note in notes:
        echo_line(f"note      {note}", err=True)
    return interview


def _describe_links(interview: Interview, observations: OutputCapture) -> Iterator[str]:
    under_test, survey = interview.under_test, observations.survey
    if notice_s := under_test.notice_within_s:
        yield f"a board gets {notice_s:g} s to notice a dead connection; `notice_within_s` changes that"
    keep_alive_s = max((client.keep_alive_s for client in observations.clients.values()), default=0)
    if keep_alive_s > MAX_WATCHED_KEEP_ALIVE_S:
        yield (
            f"to show endless reconnects at this keep-alive, `isolate` needs {find_holding_time_s(keep_alive_s):g} s"
            f" without a fault before it, and {find_watching_time_s(keep_alive_s):g} s after it"
        )
    if observations.stand_ins:
        yield f"the program used stubs, with steady values: {', '.join(observations.stand_ins)}"
    if links := _list_untested_links(interview, observations):
        has_other_link = observations.clients or interview.is_cluster or survey.pages
        consequence = "" if has_other_link else ". With no other link, a run cannot be valid"
        yield f"not tested: {' and '.join(links)} {IMITATED_LINK_NOTE}{consequence}"


def _list_untested_links(interview: Interview, observations: OutputCapture) -> list[str]:
    # The boards of a cluster may just have had nothing to tell each other yet.
    tested_links = {ESP_NOW, UDP, TCP} if interview.is_cluster else set()
    if observations.survey.pages:
        tested_links.add(TCP)
    if len(set(map(interview.under_test.program_for_board, observations.lines))) <= 1:
        tested_links.add(WEB)
    return [link for link in list_imitated_links(observations.stand_ins) if link not in tested_links]


def _describe_signs_of_work(interview: Interview, observations: OutputCapture) -> Iterator[str]:
    under_test = interview.under_test
    if line := interview.possible_local_work:
        yield (
            f"no line was seen to go on without a network; if {line.example!r} should, add"
            f" --alone {shlex.quote(line.health_check[1])}"
        )
    if observations.is_harmed_by_requests:
        yield "each test message made the program raise or stop, or was not read; put one that it accepts in `ask`"
    if observations.ignored_request and not under_test.ask:
        yield "no test message was answered, so the run sends none; it still checks that a board subscribes again"
    if any(map(under_test.works_by_delivery, observations.lines)):
        yield "a board shows no work of its own, so its health signal is that the broker can pass it a message"
    if under_test.works == RUNNING_SIGN and len(observations.lines) == 1:
        yield "the board repeats no line, so a run can find a crash or a lost connection, but cannot rule out a hang"
    if request := under_test.ask:
        yield f"the run sends {request.text!r} to {request.topic} every {request.every_s:g} s"
    if command := interview.retained_command:
        yield f"for a while, it leaves {command[1]!r} retained on {command[0]}"


def _describe_cluster(interview: Interview) -> list[str]:
    under_test = interview.under_test
    if not interview.is_cluster:
        return []
    notes = [f"a board leads when it prints {under_test.leads.line!r} (`leads`)"] if under_test.leads else []
    notes += [
        f"{board} works only while it hears {' and '.join(peers)} (`needs`)"
        for board, peers in under_test.needs.items()
    ]
    if under_test.state is None:
        notes.append("without `state` in [under_test], the run does not check that the boards agree")
    for entry in under_test.inputs:
        when, boards = (
            f"every {entry.every_s:g} s" if entry.every_s else "during each fault",
            " and ".join(entry.boards),
        )
        if entry.pin is None:
            notes.append(f"{when}, {entry.text[0]!r} is sent to {entry.topic or boards} (`inputs`)")
        else:
            notes.append(
                f"{when}, pin {entry.pin} of {boards} is {'pressed' if entry.for_s else 'switched'} (`inputs`)"
            )
    if under_test.state and not under_test.inputs:
        example = '{ each_fault = true, boards = [...], text = "set {count}" }'
        notes.append(f"unless the state changes by itself, add `inputs = [{example}]`, with boards on both sides")
    return notes


def _prompt_for_choice(question: str, choices: Mapping[str, str], default: str) -> str:
    """Asks a question. An empty line or the end of the input selects the default."""
    echo_line(question, err=True)
    for answer, text in choices.items():
        echo_line(f"  {answer:>4}  {text}", err=True)
    echo_line(f"[{default}] ", err=True, end="")
    answer = sys.stdin.readline().strip() or default
    if not sys.stdin.isatty():
        echo_line(answer, err=True)
    return answer


def adapt_fault_targets(
    targets: FaultTargets, observations: OutputCapture, interview: Interview, long_outage_s: float
) -> FaultTargets:
    clients, activities = observations.clients.values(), observations.survey.activities
    joined = {board: activity for board, activity in activities.items() if activity.joins_router}
    return replace(
        targets,
        connect_s=max(observations.connect_times_s.values(), default=targets.connect_s),
        retained_command=interview.retained_command,
        keep_alive_s=max((client.keep_alive_s for client in clients), default=0),
        holds_connection=all(client.holds_connection for client in clients),
        subscribes=any(client.subscriptions for client in clients),
        period_s=interview.period_s,
        contact_period_s=0 if interview.under_test.state_signs else round(observations.survey.contact_period_s),
        is_cluster=interview.is_cluster,
        sleeps=any(activity.sleeps for activity in activities.values()),
        joined=[*joined],
        access_points=observations.survey.list_access_points(),
        linked=[board for board in activities if observations.survey.list_peers(board)],
        senders=observations.survey.list_senders(interview.under_test.inputs),
        internet_users=[board for board, activity in joined.items() if activity.uses_internet],
        internet_after_s=max((activity.internet_after_s for activity in joined.values()), default=0.0),
        ending_alone=observations.survey.ending_alone,
        shared_channel=next((one.channel for one in joined.values() if one.uses_espnow and one.peers - {*joined}), 0),
        activities=activities,
        page_ports={board: page.port for board, page in observations.survey.pages.items()},
        long_outage_s=long_outage_s,
        writes_flash=observations.has_written_flash and targets.supports("cut_mid_write"),
    )


def parse_rig_text(text: str) -> Rig:
    """Parses the text of a rig file that has not been written yet."""
    return parse_rig(TomlTable(parse_toml(text.encode(), str(RIG_FILE)), str(RIG_FILE)))


def print_next_steps(fault_targets: FaultTargets, path: Path, rig_name: str | None) -> None:
    """Prints what the campaign leaves out, the files written and the next command. rig_name: None for a new rig."""
    if not fault_targets.connected:
        kind = "faults of the broker" if fault_targets.is_cluster or fault_targets.joined else "network faults"
        echo_line(f"note      no board connected to the rig's broker, so there are no {kind}", err=True)
    echo_line(f"written   {'' if rig_name else f'{RIG_FILE}, '}{path}")
    echo_line(f"next      {format_shell_command('run', path, '--rig', rig_name or RIG_FILE)}")
