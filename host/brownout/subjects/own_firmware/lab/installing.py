"""Puts a campaign's MicroPython project on boards that outlast a run, and makes sure that a run finds it there.

Only `brownout flash` installs a project. A run may bring that same project up to date, and writes to no other board.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property

from ....config.campaign.file import Campaign
from ....config.campaign.fit import fit_campaign_to_rig
from ....config.campaign.planner import Plan
from ....config.campaign.planner import plan as make_plan
from ....config.campaign.under_test import UnderTest, is_project
from ....config.rig.boards import load_board_model
from ....config.rig.file import PlannedBoard, Rig
from ....contracts import Progress
from ....errors import CannotResumeError, RigError, UsageError
from ....hardware.flashing.build import Firmware, FirmwareFile
from ....hardware.flashing.flash import compare_projects
from ....hardware.flashing.project_install import Comparison, Installer
from ....hardware.flashing.project_record import BoardProject, name_files
from ....hardware.flashing.session import FlashResult, FlashTarget
from ....history import program_files
from ....labs.bench.lab import BenchLab
from ....labs.desk.lab import DeskLab, broker_host
from ....labs.open_rig import OpenRig
from ....util.plurals import inflect
from ..projects.connection import Connection, fill_files, list_used_names, read_authority
from ..projects.for_real_boards import RealProject
from .lab_needs import list_broker_users, list_file_templates

# (the use of a rig, board). The trials of one run need not wait for such a board's prompt again.
_boards_without_prompt: set[tuple[str, str]] = set()


class Found(StrEnum):
    """What a run has found on a board, for its manifest."""

    SAME = "same"
    SAME_CODE = "same code"  # its owner has copied it there, perhaps with other data and libraries
    UPDATED = "updated"
    UNREAD = program_files.UNREAD  # it gives no MicroPython prompt, so it may run anything


@dataclass
class RunStart:
    """The state of the boards after a run has compared and updated them.

    found: by board. at_prompt: the boards that were written to, and wait for a restart.
    """

    found: dict[str, Found] = field(default_factory=dict)
    at_prompt: list[str] = field(default_factory=list)


def _group_boards(texts: Mapping[str, str]) -> list[tuple[str, str]]:
    """Joins the names of the boards that have the same text."""
    return [
        (", ".join(board for board in texts if texts[board] == text), text) for text in dict.fromkeys(texts.values())
    ]


class CampaignProjects:
    """The projects of a plan's boards, with each board's connection on this rig."""

    def __init__(self, open_rig: OpenRig, plan: Plan, progress: Progress) -> None:
        assert plan.under_test is not None
        self._open_rig, self._rig, self._progress = open_rig, open_rig.rig, progress
        self._under_test: UnderTest = plan.under_test
        self._boards = {board.name: board for board in plan.boards}
        programs = {name: self._under_test.program_for_board(name) for name in self._boards}
        loaded = {path: RealProject(path, self._under_test, self._rig) for path in set(programs.values())}
        self._roles = {name: loaded[path] for name, path in programs.items()}
        self._templates = {name: list_file_templates(self._under_test, name) for name in self._boards}

    # What each board is to hold.

    def _find_connection(self, board: PlannedBoard) -> Connection:
        lab, rig = self._open_rig.lab, self._rig
        connection = Connection(board.name, board.board, *lab.broker_address(board.name))
        if isinstance(lab, BenchLab):
            options = lab.mqtt_options(board.name)
            connection = replace(
                connection, password=options["password"], tls="tls" in options, authority=lab.ca_certificate
            )
        elif isinstance(lab, DeskLab):  # each run starts the broker, at this address
            certificate = self._under_test.certificate
            connection = replace(
                connection,
                host=broker_host(rig, allow_loopback=True),
                port=rig.board(board.name).mqtt_port,
                tls=bool(certificate),
                authority=read_authority(certificate),
            )
        if rig.wifi is not None:
            connection = replace(connection, wifi_name=rig.wifi["ssid"], wifi_password=rig.wifi.get("password") or "")
        return connection

    @cached_property
    def _connections(self) -> dict[str, Connection]:
        return {name: self._find_connection(board) for name, board in self._boards.items()}

    @cached_property
    def _projects(self) -> dict[str, BoardProject]:
        return {
            name: role.for_board(fill_files(self._templates[name], self._connections[name]))
            for name, role in self._roles.items()
        }

    def _build_targets(self, names: Sequence[str]) -> list[FlashTarget]:
        targets = []
        for name in names:
            files = tuple(FirmwareFile.of(path, data) for path, data in self._projects[name].files.items())
            connection = self._connections[name]
            passwords = {"mqtt": {"password": connection.password}, "wifi": {"password": connection.wifi_password}}
            target = self._open_rig.build_flash_target(self._boards[name], Firmware(files, ""), passwords)
            targets.append(replace(target, is_for_project=True))
        return targets

    # What the rig must offer.

    def _require_connections(self, names: Sequence[str]) -> None:
        """Raises UsageError if one of these boards could never reach the broker."""
        rig, is_bench = self._rig, isinstance(self._open_rig.lab, BenchLab)
        used_names = {name: list_used_names(self._templates[name].values()) for name in names}
        users = list_broker_users(self._under_test, names) | {name for name in names if "port" in used_names[name]}
        users_in_order = [name for name in names if name in users]

        has_radio = {name: bool(load_board_model(self._boards[name].model).chip) for name in names}
        joiners = [name for name in names if has_radio[name] and "wifi_name" in used_names[name]]
        if joiners and rig.wifi is None:
            raise UsageError(
                f"`files` has {{wifi_name}}, but {rig.source} has no [wifi]; add its `ssid` and `password`"
            )
        if not is_bench:
            return
        if offline := [name for name in users_in_order if rig.board(name).mesh != "mqtt"]:
            raise UsageError(
                f"the project needs the broker, but {', '.join(offline)} {inflect(len(offline), 'has', 'have')} mesh ="
                f' "serial" in {rig.source}; remove that key, and run: brownout rig setup --install'
            )
        plain = [
            name
            for name in users_in_order
            if self._connections[name].tls and not self._roles[name].can_speak_tls(self._templates[name])
        ]
        if plain:
            raise UsageError(
                f"the project does not speak TLS, which the bench's broker demands of {', '.join(plain)}. Set"
                f" tls = false in each of these [[board]] tables of {rig.source}, and run: brownout rig setup --install"
            )

    def _warn_of_missing_settings(self, names: Sequence[str]) -> None:
        """The simulator leads every address to its broker, and takes any login."""
        keys = ("host", "password") if isinstance(self._open_rig.lab, BenchLab) else ("host",)
        for name in sorted(list_broker_users(self._under_test, names)):
            project, values = self._projects[name], self._connections[name].values
            contents = b"".join(project.files.values())
            if not project.lacking and (missing := [key for key in keys if values[key].encode() not in contents]):
                advice = "give it {host}, {port}, {user} and {password} by `files` in [under_test]"
                self._progress(f"warning: the project lacks the broker's {' and '.join(missing)}; {advice}", 1, 1)
                return

    # `brownout flash`.

    def install(self, names: Sequence[str]) -> list[FlashResult]:
        """Raises RigError, which names every board that could not be flashed."""
        for name in names:
            self._roles[name].require_installable()
        self._require_connections(names)
        self._warn_of_missing_settings(names)
        results = self._open_rig.install_projects(self._build_targets(names), self._projects, progress=self._progress)
        self._report_changed_files({result.board: result.left_changed for result in results})
        return results

    def _report_changed_files(self, paths_by_board: Mapping[str, Sequence[str]]) -> None:
        texts = {board: name_files(paths) for board, paths in paths_by_board.items() if paths}
        for boards, files in _group_boards(texts):
            self._progress(f"{boards}: the application has changed {files}, which stays so", 1, 1)

    # A run.

    def prepare_run(self, source: str, rescue: Callable[[str], None], *, is_resumed: bool) -> RunStart:
        """Raises RigError, before it has written anything, if a board differs that must not be written to.

        source: the campaign, for the command that an error names.
        """
        comparisons = self._compare(rescue)
        differing = {name: one for name, one in comparisons.items() if one.differences}
        if is_resumed and differing:
            name, comparison = next(iter(differing.items()))
            raise CannotResumeError(f"{name} differs from the project in {name_files(comparison.differences)}")
        self._require_own_installations(differing, source)
        self._require_connections(list(comparisons))

        drops_data = self._under_test.starts_without_data and not is_resumed
        ours = {name: one for name, one in comparisons.items() if one.installer is Installer.THIS_PROJECT}
        stale = [name for name, one in ours.items() if one.differences or (drops_data and one.has_data)]
        for boards, files in _group_boards({name: name_files(one.differences) for name, one in differing.items()}):
            self._progress(f"{boards}: updating {files}", 1, 1)
        if not drops_data:
            self._report_changed_files({name: one.left_changed for name, one in comparisons.items()})
        if stale:
            for name in differing:
                self._roles[name].require_installable()
            options = {"is_for_run": True, "drops_data": drops_data, "rescue": rescue, "progress": self._progress}
            self._open_rig.install_projects(self._build_targets(stale), self._projects, **options)

        found = dict.fromkeys(self._boards, Found.UNREAD)
        for name, comparison in comparisons.items():
            found[name] = Found.SAME_CODE if comparison.installer is Installer.OWNER else Found.SAME
        return RunStart(found | dict.fromkeys(differing, Found.UPDATED), stale)

    def _compare(self, rescue: Callable[[str], None]) -> dict[str, Comparison]:
        """Leaves out the boards whose files cannot be read, and says so."""
        use_id = self._rig.use.id if self._rig.use else ""
        names = [name for name in self._boards if (use_id, name) not in _boards_without_prompt]
        portless = self._open_rig.lab.wait_for_ports(names)
        targets = self._build_targets([name for name in names if name not in portless])
        self._open_rig.lab.require_free_ports([target.board for target in targets])
        found = compare_projects(targets, self._projects, rescue=rescue, progress=self._progress) if targets else {}
        if unread := [name for name in names if name not in found]:
            note = "no MicroPython prompt, so the run tests whatever is there, without comparing it with `program`"
            self._progress(f"warning: {', '.join(unread)}: {note}", 1, 1)
            _boards_without_prompt.update((use_id, name) for name in unread if use_id and name not in portless)
        return {name: found[name] for name in names if name in found}

    def _require_own_installations(self, differing: Mapping[str, Comparison], source: str) -> None:
        texts = {
            name: "another project is installed there"
            if one.installer is Installer.OTHER_PROJECT
            else f"`program` differs from the files there, in {name_files(one.differences)}"
            for name, one in differing.items()
            if one.installer is not Installer.THIS_PROJECT
        }
        if texts:
            command = shlex.join(["brownout", "flash", "--campaign", source, "--rig", self._rig.source])
            findings = "; ".join(f"{boards}: {text}" for boards, text in _group_boards(texts))
            raise RigError(
                f"{findings}. A run updates only what `flash` has installed for this project, so nothing was written."
                f" This installs it, and keeps the present files for --give-back:\n{command}"
            )


def plan_for_flashing(campaign: Campaign, rig: Rig) -> Plan:
    """It has the boards that a run would choose. Raises UsageError if the campaign has no project for them."""
    assert campaign.under_test is not None
    if not is_project(campaign.under_test.program):
        raise UsageError(
            f"{campaign.source} has no MicroPython project to flash; allowed: a folder as `program` in [under_test]"
        )
    campaign = replace(campaign, faults=(), nemesis=None, waits=())  # the rig need not support them for this
    plan = make_plan(fit_campaign_to_rig(campaign, rig)[0], rig, 1)
    if others := [board.name for board in plan.boards if not board.model]:
        raise UsageError(
            f"{rig.source}: {', '.join(others)}: a board without a `model` keeps its own firmware; add that key, or let"
            " `brownout rig new --ask --force` detect it"
        )
    return plan
