"""Flashes a rig's boards outside a run, or makes images for them, as boards of the rig's one cluster.

It asks the boards what founding.py needs to know. Must not decide who gets a genesis record.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ..config.campaign.file import Campaign
from ..contracts import Progress, quiet
from ..errors import RigError
from ..hardware.flashing.flash import join_flash_errors, survey_boards
from ..hardware.flashing.genesis import JournalAction, Membership
from ..hardware.flashing.session import FlashResult, FlashTarget
from . import cluster_file
from .founding import Sighting, describe_readmission
from .open_rig import OpenRig

NEW_CLUSTER_NOTE = "too few voters still belong to the earlier cluster, so a new one begins, with empty stores"


@dataclass
class ManualFlash:
    """One `brownout flash`. boards: those to flash; None for all. is_new_cluster: give the present cluster up.

    extra_protocols: added to those that the boards have. campaign: gives protocols and settings.
    """

    open_rig: OpenRig
    boards: Sequence[str] | None = None
    extra_protocols: Sequence[str] = ()
    campaign: Campaign | None = None
    is_new_cluster: bool = False
    progress: Progress = quiet
    _at_prompt: list[FlashTarget] = field(default_factory=list)  # those that were asked, and wait to be flashed

    def __post_init__(self) -> None:
        self._record = self.open_rig.open_cluster_record()

    def write_boards(self) -> list[FlashResult]:
        """Raises RigError, which names every board that could not be flashed."""
        targets = self._build_targets()
        self.open_rig.prepare_flashing(targets, self.progress)
        try:
            self._settle_cluster([target.board for target in targets])
        except RigError:
            if self._at_prompt:
                survey_boards(self._at_prompt, reset=True, rescue=None)  # their programs run again
            raise
        targets = self._build_targets()  # the cluster's number may have changed
        return self.open_rig.write_prepared_targets(targets, record=self._record, progress=self.progress)

    def plan_images(self) -> list[tuple[FlashTarget, bool]]:
        """Returns each board's files, and whether its journal has a genesis record. From now on it has had that."""
        self._settle_cluster(chosen=())
        images = []
        for target in self._build_targets():
            action = self._record.choose_journal_action(target.board, Membership.STRANGER)
            self._record.note_flashed(target.board)
            images.append((target, action is JournalAction.GENESIS))
        if latecomers := [target.board for target, has_genesis in images if not has_genesis]:
            self.progress(describe_readmission(latecomers), 1, 1)
        return images

    def _build_targets(self) -> list[FlashTarget]:
        return self.open_rig.flash_targets_outside_run(self.boards, self.extra_protocols, self.campaign)

    def _settle_cluster(self, chosen: Sequence[str]) -> None:
        """chosen: the boards that are about to be interrupted anyway."""
        if self.is_new_cluster:
            self._record.found_new_cluster()
        elif self._record.find_or_found_cluster(chosen, lambda names: self._ask_boards(names, chosen)):
            self.progress(NEW_CLUSTER_NOTE, 1, 1)

    def _ask_boards(self, names: Sequence[str], chosen: Sequence[str]) -> Mapping[str, Sighting]:
        if not names:
            return {}
        if set(names) <= set(chosen):
            targets = self.open_rig.flash_targets_outside_run(names)
            results = survey_boards(targets, reset=False, rescue=self.open_rig.reset_board, progress=self.progress)
            self._at_prompt += [target for target, result in zip(targets, results, strict=True) if not result.error]
            return _read_sightings(results)

        # The user has not named these, so none is switched on or reset by force, and each runs on afterwards.
        states = self.open_rig.power.state(names)
        sightings = {}
        for name in names:
            problem = self._explain_busy_port(name) if states[name].on else f"{name} is off"
            if problem:
                sightings[name] = Sighting(problem=problem)
        targets = self.open_rig.flash_targets_outside_run([name for name in names if name not in sightings])
        if targets:
            self.open_rig.lab.wait_for_ports([target.board for target in targets])
            sightings |= _read_sightings(survey_boards(targets, reset=True, rescue=None, progress=self.progress))
        return sightings

    def _explain_busy_port(self, name: str) -> str:
        """Says who holds the board's port, or nothing if it is free."""
        try:
            self.open_rig.lab.require_free_ports([name])
        except RigError as refusal:
            return str(refusal)
        return ""


def _read_sightings(results: Sequence[FlashResult]) -> dict[str, Sighting]:
    problems = join_flash_errors(results)  # boards often fail alike, and are then named together
    return {result.board: Sighting(result.earlier_cluster, problems if result.error else "") for result in results}


def are_boards_needed_for_images(open_rig: OpenRig) -> bool:
    """Whether the boards have to be asked for their cluster, so that the rig must be locked."""
    incarnation = cluster_file.read_cluster_file(open_rig.lab.cluster_path)
    return not incarnation.seats and not incarnation.is_over
