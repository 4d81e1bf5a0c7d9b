"""What the terminal and `--notify` say of a run that is going on."""

from brownout import load_campaign
from brownout.cli.news import NewsPrinter
from brownout.execution.session import RunSession
from brownout.history.folder import RunFolder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import compute_samples_and_analysis
from sim_runner import SIM_RIG
from simulated_mishaps import make_plan

FAULT = {"type": "fault", "fault": "f01", "kind": "cut", "boards": "b1", "is_proven": True}


def test_valid_so_far_ends_with_the_chance_of_a_valid_run(tmp_path):
    printer, lines = NewsPrinter(f'echo "$BROWNOUT_FOUND" >> {tmp_path}/paged', as_json=False), []
    for at_s, news in enumerate(
        (
            FAULT | {"waiting_checks": ["liveness", "check_mine.py"]},
            {"type": "mishap", "text": "this computer stalled for 3 s", "needs_person": False},
            FAULT | {"is_judged": False},
            {"type": "mishap", "text": "b5 has gone", "needs_person": True, "time_of_day": "02:14:09"},
            {"type": "outlook", "text": "the run can no longer end valid", "can_be_valid": False},
            FAULT,
        )
    ):
        printer.show(lines.append, load_campaign("soak"), 1, {"at_s": at_s, "folder": str(tmp_path / "run"), **news})
    printer.wait_for_notification()
    assert lines[0].endswith("valid so far (checked at the end: service after the last fault, check_mine.py)")
    assert lines[2].endswith("not judged")
    assert lines[3] == "02:14:09  b5 has gone"
    assert lines[5].endswith("UNKNOWN at best")
    assert (tmp_path / "paged").read_text() == "b5 has gone\n", "a loss and what follows from it are one call"


def test_report_of_a_growing_folder_sees_one_state_of_it(tmp_path):
    text = '[campaign]\nname = "c"\nduration_s = 5\nvoters = 1\n[workload]\noperations_per_s = 2\n'
    run_plan = make_plan(text + "".join(f'[[fault]]\nkind = "cut"\nat_s = {at_s}\nfor_s = 0.5\n' for at_s in (1, 4)))
    folder = RunFolder.create(tmp_path, "c", 1)
    folder.write_plan(run_plan.to_document())
    session, opened = RunSession(run_plan, SIM_RIG, folder, SimTestbed(run_plan, SIM_RIG)), []

    def open_after_first_fault(_session):
        if not opened and session.testbed.now_ns() - session.manifest["began_ns"] > 3e9:
            folder.flush()
            opened.append(RunDatabase(folder.path))

    session.on_tick = open_after_first_fault
    session.run()
    with opened[0] as database:
        _, analysis = compute_samples_and_analysis(database)
        assert [row["fault"] for row in analysis["faults"]] == [one.fault for one in database.run.outages] == ["f01"]


def test_checks_that_wait_for_the_end_are_named_once(tmp_path):
    printer, lines = NewsPrinter(None, as_json=False), []
    for at_s in range(3):
        printer.show(lines.append, load_campaign("soak"), 1, FAULT | {"at_s": at_s, "waiting_checks": ["liveness"]})
    assert ["checked at the end" in line for line in lines] == [True, False, False]
    assert all("valid so far" in line for line in lines)
