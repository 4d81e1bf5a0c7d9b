"""A request leaves only once its line is on the disk, and a break finds a checkpoint that is up to date."""

from brownout.execution.request_gate import RequestGate
from brownout.history.checkpoint import read_checkpoint
from brownout.history.documents import read_manifest
from brownout.history.folder import read_operations
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.tasks import VirtualClock
from simulated_breaks import drive_bench

BRIEF_RUN = """
[campaign]
name = "brief"
duration_s = 1
voters = 1
protocols = ["gossip"]
[workload]
rumours_per_s = 5
operation_timeout_s = 0.5
[checks]
operations_at_least = 1
"""


def test_line_that_is_written_during_a_sync_needs_the_next():
    clock = VirtualClock(SimEngine())
    gate = RequestGate(clock, clock.now_ns, lambda: None, lambda: clock.sleep(1.0))
    states = []

    def write_two_lines():
        first = gate.take_ticket()
        clock.sleep(0.5)
        second = gate.take_ticket()
        for _ in range(3):  # at 0.5, 1.5 and 2.5 s
            states.append((gate.is_safe(first), gate.is_safe(second)))
            clock.sleep(1.0)

    clock.run(write_two_lines)
    assert states == [(False, False), (True, False), (True, True)]


def test_wait_for_the_disk_does_not_count_towards_a_timeout(tmp_path):
    def scenario(bench):
        bench.disk.sync_s = lambda: 1.5  # three times the clients' timeout
        return bench.run(resume=True)

    operations = list(read_operations(drive_bench(tmp_path, BRIEF_RUN, 1, scenario).folder, []))
    statuses = {operation.status for operation in operations}
    assert "ok" in statuses and "timeout" not in statuses


def test_examination_begins_with_a_checkpoint(tmp_path):
    seen = []

    def scenario(bench):
        def read_examination():
            return read_manifest(bench.folder)["examination"] if bench.runs.exists() else {}

        def watch():
            while "from_ns" not in read_examination():
                bench.testbed.clock.sleep(0.02)
            seen.append((read_examination()["from_ns"], read_checkpoint(bench.folder).at_ns))

        bench.testbed.clock.start(watch, "waits for the examination")
        bench.run(resume=True)

    drive_bench(tmp_path, BRIEF_RUN, 1, scenario)
    ((examination_ns, checkpoint_ns),) = seen
    assert checkpoint_ns >= examination_ns
