"""What published Pico firmware does, and must be judged with: exceptions.c and habits.c."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from brownout.cli import main
from brownout_chip.chip import Chip, HaltReason
from small_images import COMPILER, compile_image

pytestmark = [pytest.mark.rest, pytest.mark.needs(COMPILER)]
SET = ("--ask", "set {count}")


@pytest.mark.parametrize(
    ("ending", "halt_reason"),
    [
        ("EXITS", HaltReason.BREAKPOINT),
        ("CALLS_IN_NMI", HaltReason.LOCKED_UP),
        ("CALLS_WITHOUT_HANDLER", HaltReason.LOCKED_UP),
    ],
)
def test_nmi_is_taken_and_masked_svc_escalates(tmp_path: Path, ending: str, halt_reason: HaltReason) -> None:
    chip = Chip()
    chip.write_flash(0, compile_image("exceptions", tmp_path, f"-DENDS={ending}"))
    chip.power_on(seed=1)
    chip.run(10_000_000)
    assert chip.take_serial().decode().splitlines() == [
        "nested call 13",
        "masked NMI 2",
        "masked call 3",
        "alarm as NMI 2",
        "left pending 0",
    ]
    assert chip.halted == halt_reason


class TestHabits:
    @pytest.fixture(autouse=True)
    def _work_in_temporary_folder(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
    ) -> None:
        monkeypatch.chdir(tmp_path)
        self._capsys = capsys

    def search(self, habit: str, *args: str, repair_ms: int = 0) -> dict[str, Any]:
        compile_image("habits", Path.cwd(), f"-D{habit}", f"-DREPAIR_MS={repair_ms}")
        main(["power-cuts", "habits.elf", "--json", *args])
        result: dict[str, Any] = json.loads(self._capsys.readouterr().out)
        return result

    @pytest.mark.parametrize("habit", ["SAVES_WHEN_QUIET", "TIDIES_LATER"])
    def test_write_long_after_input_is_cut(self, habit: str) -> None:
        """The input ends at 0.8 s or later, so the write comes after the first 1.5 s."""
        assert self.search(habit, *SET, "--lasts", "1500ms")["verdict"] == "invalid"

    @pytest.mark.repeats(keep=1)
    @pytest.mark.parametrize(("lasts", "verdict"), [("5s", "valid"), ("3s", "invalid")])
    def test_lasts_limits_the_repair_after_a_cut(self, lasts: str, verdict: str) -> None:
        assert self.search("REPAIRS_SLOWLY", "--lasts", lasts, repair_ms=4000)["verdict"] == verdict

    @pytest.mark.long
    @pytest.mark.parametrize(
        ("habit", "args", "repair_ms"),
        [
            ("STARTS_SLOWLY", ("--ask", "show", *SET), 0),
            ("STARTS_SLOWLY", ("--ask", "show", *SET), 1500),
            ("STARTS_SILENTLY", ("--ask", "show", *SET), 0),
            ("HAS_BOOT_MENU", SET, 0),
        ],
    )
    def test_input_is_typed_while_program_listens(self, habit: str, args: tuple[str, ...], repair_ms: int) -> None:
        result = self.search(habit, *args, repair_ms=repair_ms)
        assert (result["verdict"], result["promises"]) == ("valid", 4)

    def test_pio_is_harmless_if_program_goes_on(self) -> None:
        result = self.search("DRIVES_LIGHT")
        assert (result["verdict"], result["promises"]) == ("valid", 2)
        assert "uses PIO" in result["notes"][0]

    def test_program_stalled_by_pio_is_unknown(self) -> None:
        result = self.search("WAITS_FOR_PIO")
        assert (result["verdict"], result["unsure"]) == (
            "unknown",
            ["the program used hardware that is not emulated: PIO"],
        )
