"""`campaign show` warns of boards that the campaign does not have."""

import pytest
from brownout.config.campaign.board_names import list_unknown_board_warnings
from brownout.config.campaign.file import load_campaign
from cli_runner import run_brownout

HEAD = '[campaign]\nname = "typo"\nduration_s = 6.0\nvoters = 3\n'
FAULT = "[[fault]]\nat_s = 1\nfor_s = 1\n"


@pytest.mark.parametrize("name", ["b2", "b4", "b1, b2"])
@pytest.mark.parametrize(
    "table",
    [
        FAULT + 'kind = "split"\ngroups = [["NAME"], ["b3"]]',
        FAULT + 'kind = "cut"\nselect = ["NAME"]',
        FAULT + 'kind = "one_way"\nfrom = ["host"]\nto = ["NAME"]',
    ],
)
def test_show_warns_of_an_unknown_board(tmp_path, table, name):
    (tmp_path / "typo.toml").write_text(HEAD + table.replace("NAME", name))
    warnings = run_brownout("campaign", "show", "typo.toml", code=0, folder=tmp_path).stderr
    assert warnings.count("unknown board") == warnings.count(f"unknown board {name!r}") == (name != "b2")


def test_bundled_campaigns_name_only_their_own_boards(root):
    paths = sorted((root / "host/brownout/subjects/bundled/campaigns").glob("*.toml"))
    assert paths
    assert [warning for path in paths for warning in list_unknown_board_warnings(load_campaign(str(path)))] == []
