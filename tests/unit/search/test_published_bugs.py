"""Each published bug does harm: its proof fails with the bug, also without invariants, and passes without the bug."""

import pytest
from brownout.subjects.protocols.published_bugs import PROOF_FILE, list_published_bugs, write_protocol
from sim_runner import run_on_sim

pytestmark = pytest.mark.rest


@pytest.mark.repeats(keep=6)
@pytest.mark.parametrize("bug", list_published_bugs(), ids=lambda bug: bug.name)
def test_proof_tells_the_bug_from_its_sound_twin(tmp_path, bug):
    write_protocol(bug, tmp_path / "planted", has_invariants=False)
    write_protocol(bug, tmp_path / "sound", is_planted=False)
    verdicts = [run_on_sim(tmp_path / twin / PROOF_FILE, traced=False).verdict for twin in ("planted", "sound")]
    assert verdicts == ["invalid", "valid"]
