"""A native crash of a board with Brownout's firmware is reported once, by the line that names it."""

import pytest
from brownout.history.consoles.replica_console import ReplicaConsole

PREFACE = "A fatal error occurred. The crash dump printed below may be used to help"
BACKTRACE = "Backtrace: 0x400fad84:0x3ffcf030 0x400fafb4:0x3ffcf050 0x400ffc56:0x3ffcf070"


@pytest.mark.parametrize("advice_count", [7, 11])
@pytest.mark.parametrize(
    "name",
    [
        "Guru Meditation Error: Core  1 panic'ed (LoadProhibited). Exception was unhandled.",
        "abort() was called at PC 0x400d1234 on core 1",
    ],
)
def test_crash_is_quoted_by_its_name_and_not_by_its_preface(name, advice_count):
    crashes = []
    console = ReplicaConsole("b1", lambda: 0, crashes)
    for line in [PREFACE, *["some advice"] * advice_count, name, "", BACKTRACE, "Rebooting..."]:
        console.feed(line)
    assert [crash.error for crash in crashes] == [name]
    assert BACKTRACE in crashes[0].trace
