"""The share of operations that succeed at the first attempt is the same in memory and in a run's folder."""

import pytest
from brownout.config.campaign.file import read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.labs.simulated.runs import simulate
from brownout.runner import run

pytestmark = pytest.mark.rest

CAMPAIGN = """
[campaign]
name = "available"
duration_s = 3
voters = 3
[workload]
operations_per_s = 20
rumours_per_s = 0
availability = 1
further_round = false
[[fault]]
kind = "isolate"
select = ["b1"]
at_s = 0.5
for_s = 2
"""


@pytest.mark.long
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [1, 2])
def test_retried_operation_is_no_success_in_a_stored_run(tmp_path, seed):
    (tmp_path / "available.toml").write_text(CAMPAIGN)
    campaign, rig = read_campaign(tmp_path / "available.toml"), load_rig("sim")
    operations = simulate(plan(campaign, rig, seed), rig).history.operations
    answered = [operation for operation in operations if operation.outcome == "ok" or operation.status == "mismatch"]
    first_try_count = sum(len(operation.tried) == 1 for operation in answered)
    assert first_try_count < len(answered)

    checks = {check["name"]: check for check in run(campaign, rig, seed, tmp_path).document["checks"]}
    assert checks["availability"]["verdict"] == "invalid"
    assert checks["availability"]["detail"].startswith(f"{first_try_count} of {len(operations)} operations succeeded")
