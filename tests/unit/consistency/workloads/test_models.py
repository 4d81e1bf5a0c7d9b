"""A campaign says by `[workload] model` what boards keep for clients."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import UsageError, load_rig, plan, read_campaign, simulate
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.workload import WorkloadPlan

RIG = load_rig("sim")
CAMPAIGN_TEMPLATE = """
[campaign]
name = "modelled"
duration_s = 2.0
voters = 3
protocols = ["membership", "{protocol}"]
[workload]
model = "{model}"
"""


def write_campaign(folder: Path, model: str, protocol: str = "vote") -> Path:
    path = folder / "modelled.toml"
    path.write_text(CAMPAIGN_TEMPLATE.format(model=model, protocol=protocol))
    return path


@pytest.mark.rest
@pytest.mark.parametrize("model", ["register", "lin-kv"])
def test_register_model_uses_put_get_and_cas(tmp_path: Path, model: str) -> None:
    campaign = read_campaign(write_campaign(tmp_path, model))
    assert (campaign.workload.model, campaign.workload.mix) == (model, {"put": 4, "get": 4, "cas": 2})
    planned = plan(campaign, RIG, 1)
    assert WorkloadPlan.from_json(parse_plan(planned.to_document()).workload) == campaign.workload
    path = tmp_path / "again.toml"
    path.write_text(format_campaign(campaign))
    assert read_campaign(path).workload == campaign.workload
    run = simulate(planned, RIG)
    assert {operation.operation for operation in run.history.operations} == {"put", "get", "cas"}
    assert {check["verdict"] for check in run.checks} == {"valid"}


def test_unserved_model_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="workload.model: the protocols of .campaign. serve none of put, get, cas"):
        read_campaign(write_campaign(tmp_path, "register", "sampling"))
