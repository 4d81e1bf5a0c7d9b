"""`brownout flash` on a lab whose boards are replaced, erased and flashed again: no acknowledged write is lost."""

import json
import random
from contextlib import closing
from functools import partial

import pytest
from brownout.config.campaign.workload import WorkloadPlan
from brownout.errors import UsageError
from brownout.hardware.flashing.board_image import JOURNAL_BLOCKS, build_erased_journal_image, build_journal_image
from brownout.hardware.flashing.session import FlashSession
from brownout.labs import cluster_file, manual_requests
from cli_runner import CliSession
from mqtt_helpers import wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system]

BOARDS = ("b1", "b2", "b3")


class ManualLab:
    """A lab of three voters, operated by the commands that a user has."""

    def __init__(self, home):
        self.shell = CliSession(home)
        self.run = self.shell.run
        self.folder = home / "state" / "brownout" / "lab"
        self.run("lab", "up", "--boards", str(len(BOARDS)), "--local-gateway")
        self._blank_flash = {name: (self.folder / "flash" / f"{name}.bin").read_bytes() for name in BOARDS}
        self.may_be_read = {None}  # the last acknowledged value, and those written since without an answer
        self._unanswered = set()
        self._write_count = 0

    def close(self):
        self.run("lab", "down")

    def flash(self, *args):
        """Returns the boards that got a genesis record."""
        return [row["board"] for row in self.shell.run_json("flash", *args) if row["genesis"]]

    def replace_board(self, name):
        self.run("power", "off", name)
        (self.folder / "flash" / f"{name}.bin").write_bytes(self._blank_flash[name])
        self.run("power", "on", name)

    def _request(self, *words):
        completed = self.shell.run("request", *words, "--json", code=None)
        (answer,) = json.loads(completed.stdout).values()
        return answer if completed.returncode == 0 else None

    def try_write(self, board):
        self._write_count += 1
        value = f"value-{self._write_count}"
        self.may_be_read.add(value)
        answer = self._request(board, "put", "k", value)
        if answer is not None:
            self.may_be_read = {value} | self._unanswered
        else:
            self._unanswered.add(value)
        return answer is not None

    def try_read(self, board):
        answer = self._request(board, "get", "k")
        assert answer is None or answer["value"] in self.may_be_read, f"{board} has lost an acknowledged write"
        return answer is not None

    def write(self, board):
        wait_until(lambda: self.try_write(board), f"{board} takes a write")


@pytest.fixture
def lab(tmp_path, monkeypatch):
    # Many requests must go unanswered here, and a late answer is as good as none.
    monkeypatch.setattr(
        manual_requests, "WorkloadPlan", lambda **keys: WorkloadPlan(**keys | {"operation_timeout_s": 1})
    )
    with closing(ManualLab(tmp_path)) as manual_lab:
        yield manual_lab


def take_away(lab, draw, board):
    if draw.random() < 0.5:
        lab.run("power", "off", board)
    else:
        lab.run("link", "split", board, ",".join(name for name in BOARDS if name != board))


def bring_back(lab, board, still_away=None):
    """No moment passes in which `board` could hear from `still_away`, which stays off."""
    if still_away:
        lab.run("power", "off", still_away)
    lab.run("link", "clear")
    lab.run("power", "on", board)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(1, 7))
def test_replaced_board_loses_no_acknowledged_write(lab, seed):
    draw = random.Random(seed)
    for name in draw.sample(BOARDS, len(BOARDS)):
        assert lab.flash(name) == [name]
    for _ in range(1 if seed == 1 else 3):
        lagging, holder, replaced = draw.sample(BOARDS, len(BOARDS))
        lab.write(lagging)
        take_away(lab, draw, lagging)
        lab.write(holder)
        if draw.random() < 0.5:
            assert lab.flash(draw.choice([holder, replaced])) == []
            lab.write(holder)

        # Two boards have the write. One is taken away, and the other loses it, in either order.
        steps = ["take away", draw.choice(["give back", "replace"])]
        for step in draw.sample(steps, len(steps)):
            if step == "take away":
                take_away(lab, draw, holder)
            elif step == "give back":
                lab.run("flash", "--give-back", replaced)
            else:
                lab.replace_board(replaced)
        lab.flash(replaced)
        bring_back(lab, lagging, still_away=holder)
        for name in (lagging, replaced):
            lab.try_read(name)
        if draw.random() < 0.5:
            lab.try_write(lagging)

        bring_back(lab, holder)
        for name in BOARDS:
            wait_until(partial(lab.try_read, name), f"{name} answers")
        wait_until(partial(can_write_without, lab, replaced, absent=holder), f"{replaced} is readmitted")


def can_write_without(lab, board, absent):
    lab.write(board)
    lab.run("power", "off", absent)
    has_written = lab.try_write(board) or lab.try_write(board)
    lab.run("power", "on", absent)
    return has_written


def test_first_board_alone_needs_the_option_and_images_count(lab):
    lab.run("power", "off", "b2")
    assert "--new-cluster" in lab.run("flash", "b1", code=4).stderr
    assert lab.flash("b1", "--new-cluster") == ["b1"]
    cluster = cluster_file.read_incarnation(lab.folder).cluster
    for folder, journal in (
        ("first", build_journal_image(cluster, 3, JOURNAL_BLOCKS)),
        ("second", build_erased_journal_image(JOURNAL_BLOCKS)),
    ):
        lab.run("flash", "b3", "--as-image", folder)
        assert (lab.shell.home / folder / "b3.journal").read_bytes() == journal
    lab.run("power", "on", "b2")
    assert lab.flash() == ["b2"]


def test_first_flash_that_stops_before_the_configuration_is_repeated(lab, monkeypatch):
    assert lab.flash("b1") == ["b1"]
    install_draft = FlashSession._install_draft

    def fail_at_configuration(session, path):
        if path == "config.json":
            session._end_flash_program(reset=True)
            raise UsageError("the host has failed")
        install_draft(session, path)

    with monkeypatch.context() as patch:
        patch.setattr(FlashSession, "_install_draft", fail_at_configuration)
        lab.run("flash", code=2)
    assert lab.flash() == ["b2", "b3"]
    lab.write("b2")
