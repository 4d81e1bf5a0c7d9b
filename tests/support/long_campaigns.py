"""Generates simulated runs that are long enough for the judge to forget their beginning, and cheap enough for tests."""

import os
import subprocess
import sys
from pathlib import Path
from random import Random

from brownout import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.faults.kinds import BYZANTINE_KINDS, CABLE_KINDS, SITE_KINDS
from brownout.execution.session import RunSession
from brownout.history.folder import RunFolder, read_gaps, read_manifest_and_plan
from brownout.history.reader import RecordReader
from brownout.labs.simulated.testbed import SimTestbed
from brownout.verdicts.streaming.lookout import Lookout
from generated_faults import SIM_KINDS, draw_fault, protocols_for
from sim_runner import SIM_RIG, parse_campaign_text

KINDS = [kind for kind in SIM_KINDS if kind not in (*SITE_KINDS, *BYZANTINE_KINDS)]
DURATION_S = 100


def generate_campaign_text(seed):
    """Each kind of fault comes in turn, among common ones. Some overlap, and some runs end with a long calm."""
    random = Random(f"long campaign {seed}")
    own_kind = KINDS[seed % len(KINDS)]
    voter_count, learner_count = random.choice((3, 3, 4)), random.choice((0, 0, 1))
    names = [f"b{number}" for number in range(1, voter_count + learner_count + 1)]
    protocols = random.choice((*[["membership", "gossip", "vote"]] * 4, ["membership", "gossip"], ["vote"]))
    text = f"""
    [campaign]
    name = "generated"
    duration_s = {DURATION_S}
    voters = {voter_count}
    learners = {learner_count}
    serial_only = {int(own_kind in CABLE_KINDS)}
    protocols = {protocols_for([own_kind], protocols)}
    [workload]
    operations_per_s = {random.choice((0.2, 1, 3))}
    rumours_per_s = {random.choice((0.2, 1, 3))}
    deletes = {random.choice((0, 0.3))}
    [checks]
    converge_within_s = 5
    progress_within_s = 5
    """
    at_s, last_s = random.uniform(1, 8), random.choice((40, 85, 85))
    while at_s < last_s:
        kind = random.choice((own_kind, own_kind, "cut", "split", "isolate"))
        board = random.choice(names[:voter_count])
        for_s = random.choice((0.5, 2, 2, 9))
        fault = draw_fault(random, kind, [board], [name for name in names if name != board], for_s)
        text += f"[[fault]]\n{fault}\nat_s = {at_s:.3f}\n"
        at_s += random.uniform(5, 16)
    return text


def record_run(text, seed, parent_folder, firmware=None, factories=None):
    """Returns the folder of a run that has not been judged. text: of a campaign, or the name of a shipped one."""
    if firmware is not None:
        paths = os.pathsep.join(map(str, (firmware, *sys.path)))
        argv = [sys.executable, __file__, text, str(seed), str(parent_folder)]
        subprocess.run(argv, env=os.environ | {"PYTHONPATH": paths}, check=True)
        return parent_folder / f"run-{seed}"
    campaign = parse_campaign_text(text) if "\n" in text else load_campaign(text)
    run_plan, folder = plan(campaign, SIM_RIG, seed), RunFolder.create(parent_folder, "", seed, name=f"run-{seed}")
    folder.write_plan(run_plan.to_document())
    RunSession(run_plan, SIM_RIG, folder, SimTestbed(run_plan, SIM_RIG, factories=factories)).run()
    return folder.path


def cut_at_random(seed):
    """For the judge's `should_cut`: pieces from one step to half a minute."""
    random = Random(f"cuts {seed}")
    probability = random.choice((0.08, 0.2))
    return lambda _window, _piece_share: random.random() < probability


def iter_differences(whole, pieced, path=""):
    """Yields where two verdicts differ by more than the three digits to which the times of a long run are rounded."""
    if isinstance(whole, list) and isinstance(pieced, list):
        whole, pieced = (
            {(isinstance(row, dict) and (row.get("name") or row.get("fault"))) or i: row for i, row in enumerate(rows)}
            for rows in (whole, pieced)
        )
    if isinstance(whole, dict) and isinstance(pieced, dict):
        # Errors are bounds, and depend on how much a piece has seen of each clock.
        for key in (key for key in whole | pieced if not str(key).endswith(("error_ms", "errors_ms", "within_ms"))):
            yield from iter_differences(whole.get(key), pieced.get(key), f"{path}.{key}")
    elif isinstance(whole, float) and isinstance(pieced, float):
        clock_error = 3.0 if "ms" in path else 0.003  # each piece estimates the clocks of the boards anew
        if abs(whole - pieced) > abs(whole) / 200 + clock_error:
            yield path, whole, pieced
    elif whole != pieced:
        yield path, whole, pieced


def look_out(folder, every_s=3.1):
    """The news of a stored run as if it were going on; `found_s` says when each came."""
    manifest, run_plan = read_manifest_and_plan(folder)
    began_ns = manifest["began_ns"]
    reader, lookout = RecordReader(folder, began_ns, is_growing=True), Lookout(manifest, run_plan)
    lookout.gaps, news = read_gaps(folder, []), []
    for now_ns in range(began_ns, manifest.get("healed_ns", manifest["ended_ns"]), int(every_s * 1e9)):
        lookout.window.add(reader.read_until(now_ns))
        news += [entry | {"found_s": (now_ns - began_ns) / 1e9} for entry in lookout.look(now_ns)]
    return news


if __name__ == "__main__":
    record_run(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]))
