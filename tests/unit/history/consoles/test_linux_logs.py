"""A Linux log gives the same verdict in every form that its tools print."""

from __future__ import annotations

import gzip
import json
import os
import threading

import pytest
from brownout.history.consoles.saved import analyse_console_log

SOUND = [
    "Linux version 6.6.51+rpt-rpi-v8 (builder@example) #1 SMP",
    "hwmon hwmon1: Undervoltage detected!",
    "usb 1-1: new",
]
DAMAGE = "EXT4-fs error (device mmcblk0p2): ext4_lookup:1855: inode #1234: comm gate: deleted inode referenced: 1300"
SEGFAULT = "gate[612]: segfault at 0 ip 000055d0 sp 00007ffc error 4 in gate"
PREFIXES = [
    *("", "Mar 05 09:01:02 pi kernel: ", "Mar 05 09:01:02 kernel: ", "Mar 05 09:01:02.123456 pi kernel: "),
    *("Thu 2026-03-05 09:01:02 CET pi kernel: ", "Thu 2026-03-05 09:01:02 +0545 kernel: "),
    *("2026-03-05T09:01:02+0100 pi kernel: ", "2026-03-05T09:01:02.123456+01:00 pi kernel: [    1.500000] "),
    *("[    5.123456] pi kernel: ", "[    5.123456] kernel: ", "[    5.123456 <    0.000123 >] pi kernel: "),
    *("1772697662.123456 pi kernel: ", "    MESSAGE=", "MESSAGE="),
    *(f"{month} 05 09:01:02 pi kernel: " for month in ("mars", "févr.", "Mär", " 3月", "мар", "Thg 3", "मार्च")),
    *("[    0.000000] ", "[  +0.000123] ", "[Mar 5 09:01] ", "[févr.15 09:01] ", "<3>[    1.500000] "),
    *("kern  :err   : [    1.500000] ", "kern  :notice: [  +0.000123] ", "kern  :err   : "),
    *("[Thu Mar  5 09:01:02 2026] ", "[jeu. mars  5 09:01:02 2026] ", "2026-03-05T09:01:02,123456+01:00 "),
    *("[    1.500000 <    0.000123>] ", "Mar  5 09:01:02 pi user.err kernel: "),
    *("Thu Mar  5 09:01:02 2026 kern.err kernel: [    1.500000] ", "\x1b[32m[  +0.000123] \x1b[0m"),
    *("kern  :err   : 2026-03-05T09:01:02,123456+01:00 ", "Mar  5 09:01:02 (none) kern.err kernel: "),
    *("[ 3月 5 09:01] ", "[de març15 09:01] ", "[T5 Thg 3  5 09:01:02 2026] ", "\x1b[32m[    1.500000] \x1b[0m"),
]
FORMS = {prefix: lambda text, prefix=prefix: prefix + text for prefix in PREFIXES} | {
    "json": lambda text: json.dumps({"__CURSOR": "s=1", "MESSAGE": text}),
    "json-sse": lambda text: "data: " + json.dumps({"MESSAGE": list(text.encode()), "__CURSOR": "s=1"}) + "\n",
    "json-seq": lambda text: "\x1e" + json.dumps({"__CURSOR": "s=1", "MESSAGE": text}),
    "json-pretty": lambda text: f'{{\n\t"__CURSOR" : "s=1",\n\t"MESSAGE" : {json.dumps(text)}\n}}',
}


def analyse(tmp_path, lines):
    (tmp_path / "log").write_text("".join(f"{line}\n" for line in lines))
    return analyse_console_log(tmp_path / "log")


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_verdicts(tmp_path, form):
    endings = ([], [DAMAGE], [SEGFAULT])
    analyses = [analyse(tmp_path, map(FORMS[form], SOUND + ending)) for ending in endings]
    assert [(analysis.verdict, len(analysis.starts)) for analysis in analyses] == [("valid", 1), *[("invalid", 1)] * 2]


@pytest.mark.parametrize(
    "prefix", ["pi-7 | ", "host=pi prio=3 msg=", "6,1201,5123456,-;", "05/03 9h01 pi: ", "7\tpi\t"]
)
@pytest.mark.parametrize("known_lines", [[], SOUND])
def test_unknown_prefix_is_never_valid(tmp_path, prefix, known_lines):
    for lines in (SOUND, [*SOUND[1:], DAMAGE], ["Reset reason: power on", "Guru Meditation Error: Core  0 panic'ed"]):
        assert analyse(tmp_path, known_lines + [prefix + line for line in lines]).verdict != "valid"


@pytest.mark.parametrize("known_prefix", ["kern  :err   : ", "[    1.500000] ", "Mar 05 09:01:02 pi relay[7]: "])
def test_unknown_prefix_behind_a_known_one_is_never_valid(tmp_path, known_prefix):
    assert analyse(tmp_path, [f"{known_prefix}pi-7 | {line}" for line in (*SOUND[1:], DAMAGE)]).verdict == "unknown"


@pytest.mark.parametrize("stamp", ["[  210.001000]", "[  210.001000 <   70.000000 >]", "1772701472.000000"])
def test_program_is_read_without_a_host_name(tmp_path, stamp):
    lines = [f"kernel: {SOUND[0]}", "systemd-fsck[90]: rootfs: UNEXPECTED INCONSISTENCY; RUN fsck MANUALLY."]
    assert analyse(tmp_path, [f"{stamp} {line}" for line in lines]).verdict == "invalid"


@pytest.mark.parametrize("prefix", ["Mar 05 09:11:02 pi systemd[1]: ", "[    9.100000] systemd[1]: ", ""])
@pytest.mark.parametrize(
    ("message", "kind"),
    [
        ("Out of memory: Killed process 612 (gate) total-vm:900000kB", "OOM kill"),
        ("gate.service: A process of this unit has been killed by the OOM killer.", "OOM kill"),
        ("gate.service: Watchdog timeout (limit 30s)!", "service hang"),
        ("gate.service: Start request repeated too quickly.", "restart loop"),
        ("Reached target emergency.target - Emergency Mode.", "emergency"),
        ("You are in emergency mode. After logging in, type", "emergency"),
        ("Using hardware watchdog 'Broadcom BCM2835 Watchdog timer', version 0", None),
        ("Started systemd-oomd.service - Userspace Out-Of-Memory (OOM) Killer.", None),
    ],
)
def test_failures_of_services_are_findings(tmp_path, prefix, message, kind):
    analysis = analyse(tmp_path, [SOUND[0], prefix + message])
    assert [failure.kind for failure in analysis.failures] == [kind] * bool(kind)
    assert analysis.verdict == ("invalid" if kind else "valid")


@pytest.mark.parametrize(
    ("minutes", "has_failed", "verdict"), [(1, True, "invalid"), (9, True, "valid"), (1, False, "valid")]
)
def test_slow_restart_loop_needs_quick_failures(tmp_path, minutes, has_failed, verdict):
    messages = ["Failed with result 'exit-code'."] * has_failed + ["Scheduled restart job, restart counter is at 7."]
    lines = [
        f"Mar 05 09:{minutes * n:02}:00 pi systemd[1]: gate.service: {text}" for n in range(5) for text in messages
    ]
    assert analyse(tmp_path, lines).verdict == verdict


@pytest.mark.rest
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_pipe_is_read_from_its_first_line(tmp_path, pack):
    os.mkfifo(pipe := tmp_path / "pipe")
    data = pack("\n".join([*SOUND, DAMAGE, *["gate: open " * 30] * 1000]).encode())
    writer = threading.Thread(target=pipe.write_bytes, args=(data,))
    writer.start()
    analysis = analyse_console_log(pipe)
    writer.join()
    assert (analysis.verdict, analysis.line_count) == ("invalid", 1004)
