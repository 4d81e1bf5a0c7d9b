"""Runs one seed with the adversary against an application, and returns what it did as a campaign.

It is used like the Attack on a protocol. Must not write anything.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from .... import checkers
from ....config.campaign.file import Campaign
from ....config.campaign.planner import load_code_of, plan
from ....config.rig.file import Rig, choose_boards
from ....contracts import quiet
from ....execution.base_session import RunStoppedError
from ....labs.simulated.runs import InMemoryRunRecorder, Simulated
from ....subjects.own_firmware.lab import require_rig_support
from ....subjects.own_firmware.lab.session import OutageSession
from ....subjects.own_firmware.lab.simulated import SimulatedProjectTestbed
from ....subjects.own_firmware.projects.stored import find_project_secrets
from ....subjects.own_firmware.serving.session import ServingSession, choose_outage_session
from ...timetables import make_timetable
from .blows import Blows
from .clients import ApplicationClients
from .moves import ApplicationMoves
from .strategy import ApplicationAdversary
from .watch import ApplicationWatch

MAX_DURATION_S = 86_400.0  # only a bound, since the adversary ends the campaign
WARM_UP_S = (1.5, 4.0)  # the least and the most time before the first round; in between, it is one `every_s`
OPENING_WITHIN_S = 20.0
WRITES_WITHIN_S = 3.0  # a cut waits so long for a save; boards that save rarely are left to the other seeds
POLL_S = 0.05


def can_attack_application(campaign: Campaign, rig: Rig) -> bool:
    """Whether more is judged than that the boards come back, and the campaign leaves the requests to chance."""
    if campaign.under_test is None or not rig.place.imports_firmware:
        return False
    is_judged = campaign.under_test.is_application or campaign.under_test.state_signs or campaign.checker
    return bool(is_judged and campaign.kinds and not campaign.workload.operations)


class ApplicationAttack:
    """One seed's attack. After `run`, `campaign` is the record: the same run for the same seed."""

    def __init__(self, campaign: Campaign, rig: Rig, seed: int) -> None:
        load_code_of(campaign)  # another process may have read the campaign
        assert campaign.under_test is not None
        self._written, self._under_test, self._rig, self._seed = campaign, campaign.under_test, rig, seed
        self._random = Random(f"adversary {campaign.name}:{seed}")
        boards = [board.name for board in choose_boards(rig, campaign.name, campaign.voters, 0, 0)]
        self._clients = ApplicationClients(campaign, boards, self._random)
        self.campaign = self._draw_beginning()

    def _draw_beginning(self) -> Campaign:
        """The campaign without faults, and with only the first requests and inputs."""
        under_test = replace(
            self._under_test,
            inputs=tuple(self._clients.list_first_inputs()),
            writes_within_s=min(self._under_test.writes_within_s, WRITES_WITHIN_S),
        )
        workload = replace(self._written.workload, keys=self._clients.key_count) if under_test.requests else None
        campaign = replace(self._written, under_test=under_test, faults=(), duration_s=MAX_DURATION_S)
        campaign = replace(campaign, workload=workload or campaign.workload)
        return make_timetable(campaign).doing(self._clients.list_first_requests())

    def run(self) -> Simulated:
        """Simulates the attack, and checks the run as if the record had been its campaign."""
        first_plan = plan(self.campaign, self._rig, self._seed)
        require_rig_support(first_plan, self._rig, trust_switches=False)
        recorder, testbed = InMemoryRunRecorder(first_plan), SimulatedProjectTestbed(self._rig, first_plan, None, quiet)
        watch = ApplicationWatch(testbed, round(1000 * self._under_test.every_s))
        session = choose_outage_session(first_plan)(first_plan, self._rig, recorder, testbed)
        session.adversary = lambda: self._attack(session, watch)
        with (stand_ins := find_project_secrets(self._under_test)).mask_errors():
            session.run()
        history = recorder.history()
        checks = stand_ins.mask(checkers.run_checks(history))
        return Simulated(history, checks, history.manifest.get("trace_hash", ""), testbed.engine.executed_call_count)

    def _attack(self, session: OutageSession, watch: ApplicationWatch) -> None:
        testbed = session.testbed
        moves = self._clients.moves = ApplicationMoves(self.campaign, session)

        def finish() -> None:
            self.campaign = moves.finish()
            session.adopt_plan(plan(self.campaign, self._rig, self._seed))

        def stop_at_violation() -> None:
            judge = testbed.state_observer
            if judge is not None and ("violation" in judge.outcome or judge.is_over):
                finish()
                raise RunStoppedError("the rules have decided it")

        if isinstance(session, ServingSession):
            session.workload.loop.end_listeners.append(watch.on_answer)
            while not session.is_opening_over and moves.next_ms < 1000 * OPENING_WITHIN_S:
                testbed.clock.sleep(POLL_S)
        testbed.clock.sleep(min(max(WARM_UP_S[0], self._under_test.every_s), WARM_UP_S[1]))
        blows = Blows(self._written, moves, watch, self._random)
        ApplicationAdversary(testbed.clock, moves, watch, blows, self._clients, self._random, stop_at_violation).run()
        finish()
