"""`brownout test` does not pass a search that broke off."""

import sys

import pytest
from brownout.cli import main
from brownout.search import explore


@pytest.mark.parametrize(("ended", "exit_code"), [("error", 70), ("interrupted", 130)])
def test_search_that_broke_off_is_not_valid(tmp_path, monkeypatch, capsys, ended, exit_code):
    result = explore.ExplorationResult("replica", ended=ended, seconds=1.0)
    result.add_seed_result(explore.SeedResult(1, "valid", (), (), "", 0.1))
    result.add_seed_result(explore.SeedResult(2, "error" if ended == "error" else "valid", (), (), "", 0.1))
    monkeypatch.setattr(explore, "explore_seeds", lambda *arguments, **options: result)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "replica.py").touch()
    assert main(["test", "--bin", f"{sys.executable} replica.py"]) == exit_code
    assert "UNKNOWN (replica, 2 seeds" in capsys.readouterr().out
