"""Boot loops, watchdog resets and damaged storage are found in saved logs, and sound boards are not accused."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from textwrap import indent

import pytest
from brownout.cli import main
from brownout.history.consoles.parser import BootStart, ConsoleCrash, ConsoleParser
from brownout.history.consoles.saved import ConsoleLogAnalysis, analyse_console_log

SAMPLES_FOLDER = Path(__file__).with_name("samples")


def rom_banner(reason: str, following_lines: str = "load:0x3fff0030,len:5112\nentry 0x400805d8\n") -> str:
    return f"ets Jul 29 2019 12:21:46\n\nrst:0x1 ({reason}),boot:0x13 (SPI_FAST_FLASH_BOOT)\n{following_lines}"


def journald_log(*lines: str, stamp: str = "Mar 03 08:10:01") -> str:
    boot = ("kernel: Booting Linux on physical CPU 0x0", "kernel: Linux version 6.6.31 (a@b) #1 SMP")
    return f"-- Boot {'5e' * 16} --\n" + "".join(f"{stamp} kiln {line}\n" for line in (*boot, *lines))


POWER_ON_BANNER, RESTART_BANNER = rom_banner("POWERON_RESET"), rom_banner("SW_CPU_RESET")
APP_OUTPUT, BROWNOUT_LINE = "kiln: ready\nkiln: 812 C\n", "Brownout detector was triggered\n"
ESP8266_BANNER = " ets Jan  8 2013,rst cause:2, boot mode:(3,6)\n\nload 0x4010f000, len 3424, room 16\n~ld\n"
ZEPHYR_BANNER = "*** Booting Zephyr OS build v4.0.0 ***\n"
MOUNT_ERROR = "lfs.c:1347:error: Corrupted dir pair at {0x0, 0x1}\n"
REFORMAT_LINES = MOUNT_ERROR + "W (90) esp_littlefs: mount failed,  (-84). formatting...\n"
TASMOTA_INFO_TEMPLATE = '00:00:05.332 MQT: tele/kiln/INFO3 = {"Info3":{"RestartReason":%s,"BootCount":12}}\n'
PANIC_LINE = "Guru Meditation Error: Core  0 panic'ed (Interrupt wdt timeout on CPU0)\n"
BLANK_FLASH_BANNER = rom_banner("RTCWDT_RTC_RESET", "invalid header: 0xffffffff\n" * 3)
DOWNLOAD_BANNER = rom_banner("POWERON_RESET", "waiting for download\n")

# Name -> the log, and the kinds of its findings; ? marks an uncertain one.
CASES = {
    "blank flash": (BLANK_FLASH_BANNER * 4, "boot loop, boot failure"),
    "no application": (
        POWER_ON_BANNER + "E (52) boot: No bootable app partitions in the partition table\n",
        "boot failure",
    ),
    "no image for MCUboot": ("E: Unable to find bootable image\n", "boot failure"),
    "slow flash": (
        rom_banner("POWERON_RESET", "flash read err, 1000\n") + rom_banner("RTCWDT_RTC_RESET") + APP_OUTPUT,
        "",
    ),
    "slow flash after a build": ("Linking\n" * 9 + rom_banner("RTCWDT_RTC_RESET") + APP_OUTPUT, ""),
    "left in download mode": (DOWNLOAD_BANNER, "boot failure?"),
    "flashed": (DOWNLOAD_BANNER + POWER_ON_BANNER + APP_OUTPUT, ""),
    "silent loop": (RESTART_BANNER * 3, "boot loop"),
    "loop after the same line": (POWER_ON_BANNER + APP_OUTPUT + (RESTART_BANNER + APP_OUTPUT) * 2, "boot loop"),
    "crash loop": (POWER_ON_BANNER + (APP_OUTPUT + PANIC_LINE + RESTART_BANNER) * 3, "crash, boot loop"),
    "log ends in the third banner": (POWER_ON_BANNER + RESTART_BANNER + "ets Jul 29 2019 12:21:46\n", "boot loop"),
    "log ends in the third boot": (
        POWER_ON_BANNER + APP_OUTPUT + RESTART_BANNER + APP_OUTPUT + RESTART_BANNER + "kiln: rea",
        "boot loop",
    ),
    "log ends in the second boot": ((RESTART_BANNER + APP_OUTPUT) * 2, "boot loop?"),
    "log ends after a brown-out": (
        RESTART_BANNER + APP_OUTPUT + BROWNOUT_LINE + RESTART_BANNER + APP_OUTPUT,
        "brown-out loop?",
    ),
    "recovery from two restarts": ((RESTART_BANNER + APP_OUTPUT) * 2 + "kiln: connected\n", ""),
    "announced restarts": ((ZEPHYR_BANNER + APP_OUTPUT + "kiln: rebooting\n") * 3, "boot loop"),
    "delayed banners": (("*** delaying boot 500ms (per build configuration) ***\n" + ZEPHYR_BANNER) * 3, "boot loop"),
    "loop with the board's own times": ((RESTART_BANNER + "I (300) kiln: no probe\n") * 3, "boot loop"),
    "indented log": (indent(RESTART_BANNER * 3, "\t"), "boot loop"),
    "damaged boot loader": (
        rom_banner("RTCWDT_RTC_RESET", "load:0xffffffff,len:-1\nets Jul 29 2019 12:21:46\n"),
        "boot failure",
    ),
    "power bounces": (rom_banner("POWERON_RESET", "load:0x3fff0030,len:5112\n") + POWER_ON_BANNER + APP_OUTPUT, ""),
    "ext4 counts errors": ("[51935.925293] EXT4-fs (mmcblk0p3): error count: 2\n", "file system"),
    "ext4 cannot write": (
        journald_log("kernel: EXT4-fs warning (device sda1): ext4_end_bio:343: I/O error 10"),
        "file system",
    ),
    "sound dmesg": ("[51935.925293] usb 1-1: new high-speed USB device\n", ""),
    "one restart": (POWER_ON_BANNER + APP_OUTPUT + RESTART_BANNER + APP_OUTPUT, ""),
    "updates": ((RESTART_BANNER + APP_OUTPUT + "OTA update successful\n") * 4, ""),
    "hourly restarts": ((RESTART_BANNER + "I (300) kiln: ready\nI (3600300) kiln: restarts\n") * 4, ""),
    "deep sleep": ((rom_banner("DEEPSLEEP_RESET") + APP_OUTPUT) * 9, ""),
    "deep sleep by the reset pin": ((ESP8266_BANNER + APP_OUTPUT + "going to sleep\n") * 9, ""),
    "soft reboots": (("MPY: soft reboot\n" + APP_OUTPUT) * 9, ""),
    "power cycles": ((POWER_ON_BANNER + APP_OUTPUT) * 4, ""),
    "many power cycles": ((POWER_ON_BANNER + APP_OUTPUT) * 5, "boot loop?"),
    "restarts without a reason": ((ZEPHYR_BANNER + APP_OUTPUT) * 3, "boot loop?"),
    "banners only": (ZEPHYR_BANNER * 8, "boot loop"),
    "safe mode": ("[10:00:01][E][safe_mode:085]: Boot loop detected. Proceeding to safe mode\n", "boot loop"),
    "watchdog": (POWER_ON_BANNER + APP_OUTPUT + rom_banner("TG1WDT_SYS_RESET") + APP_OUTPUT, "watchdog"),
    "watchdog after its panic": (POWER_ON_BANNER + PANIC_LINE + rom_banner("TG1WDT_SYS_RESET") + APP_OUTPUT, "crash"),
    "flags of reset reasons": (ZEPHYR_BANNER + "reset cause: pin=1 watchdog=0\n", ""),
    "brown-out loop": ((APP_OUTPUT + BROWNOUT_LINE + RESTART_BANNER) * 3, "brown-out loop"),
    "brown-out resets": ((rom_banner("BROWNOUT_RST") + APP_OUTPUT) * 4, "brown-out loop"),
    "brown-outs with a silent ROM": ((APP_OUTPUT + BROWNOUT_LINE) * 3, "brown-out loop"),
    "brown-outs before power-on": ((POWER_ON_BANNER + APP_OUTPUT + BROWNOUT_LINE) * 3, "brown-out loop?"),
    "one brown-out": (POWER_ON_BANNER + APP_OUTPUT + BROWNOUT_LINE + RESTART_BANNER + APP_OUTPUT, ""),
    "rare brown-outs": ((APP_OUTPUT * 150 + BROWNOUT_LINE + RESTART_BANNER) * 3, ""),
    "MicroPython's file system": ("The filesystem appears to be corrupted. If you had\n", "file system"),
    "first start formats": (POWER_ON_BANNER + REFORMAT_LINES + APP_OUTPUT + POWER_ON_BANNER + APP_OUTPUT, ""),
    "later start formats": (
        POWER_ON_BANNER + APP_OUTPUT + POWER_ON_BANNER + REFORMAT_LINES + APP_OUTPUT,
        "file system",
    ),
    "formats after flashing": (
        POWER_ON_BANNER + APP_OUTPUT + DOWNLOAD_BANNER + POWER_ON_BANNER + REFORMAT_LINES + APP_OUTPUT,
        "",
    ),
    "begins in a boot that does not mount": (
        MOUNT_ERROR + APP_OUTPUT + "MPY: soft reboot\n" + MOUNT_ERROR,
        "file system?, file system",
    ),
    "begins in a boot, and the next formats": (APP_OUTPUT + POWER_ON_BANNER + REFORMAT_LINES, "file system"),
    "begins in a first start that formats": (REFORMAT_LINES + APP_OUTPUT + POWER_ON_BANNER + APP_OUTPUT, ""),
    **{
        f"first start formats after {name}": (greeting + POWER_ON_BANNER + REFORMAT_LINES + APP_OUTPUT, "")
        for name, greeting in {
            "picocom": "$ picocom /dev/ttyUSB0\nport is        : x\nbaudrate is    : 115200\nTerminal ready\n",
            "miniterm": "--- Miniterm on COM3  115200,8,N,1 ---\n--- Quit: Ctrl+] ---\n",
            "minicom": "Welcome to minicom 2.8\n\nOPTIONS: I18n\nPress CTRL-A Z for help on special keys\n",
            "PuTTY": "=~=~=~=~=~=~ PuTTY log 2024.03.04 12:33:01 =~=~=~=~=~=~\n",
            "noise": "r\ufffd\ufffdl\n",
        }.items()
    },
    "first start does not mount": (POWER_ON_BANNER + MOUNT_ERROR + APP_OUTPUT, "file system?"),
    "damaged directory": (POWER_ON_BANNER + "lfs.c:1347:error: Corrupted dir pair at {0x1a, 0x1b}\n", "file system"),
    "littlefs's assertion": ("ERROR | 10:00:01 4 LFS assert: block < lfs->cfg->block_count\n", "file system"),
    "JFFS2's erase": (journald_log("kernel: jffs2: Erase at 0x00120000 failed immediately: errno -5"), "file system"),
    "JFFS2's old bits": ("[   61.120047] jffs2: Newly-erased block contained word 0x0 at offset 0x0\n", "file system"),
    "UBI": (journald_log("kernel: ubi0 error: ubi_io_read: error -74 (ECC error) while reading 64"), "file system"),
    "UBI gives up": (journald_log("kernel: ubi0 warning: ubi_ro_mode.part.0: switch to read-only mode"), "file system"),
    "sound flash after a cut": (
        journald_log(
            "kernel: jffs2: notice: (412) check_node_data: wrong data CRC in data node at 0x0012f4a0: read 0x1.",
            "kernel: jffs2_build_filesystem(): erasing all blocks after the end marker...",
            "kernel: UBI error: no valid UBI magic found inside mtd5",
            "kernel: ubi0: good PEBs: 1000, bad PEBs: 2, corrupted PEBs: 0",
            "kernel: UBIFS (ubi0:1): recovery completed",
        ),
        "",
    ),
    "ESPHome's report": ("[10:00:01.100][E][esp32.crash:280]: *** CRASH DETECTED ON PREVIOUS BOOT ***\n" * 2, "crash"),
    "ESPHome's reason": ("[10:00:01][D][debug:137]: Reset Reason: Exception\n", "crash"),
    "ESPHome at work": ("[10:00:01][D][sensor:093]: 'Kiln': Sending state 812\n", ""),
    "Tasmota's report": (TASMOTA_INFO_TEMPLATE % '{"Exception":28,"Reason":"LoadProhibited"}', "crash"),
    "Tasmota's old report": (TASMOTA_INFO_TEMPLATE % '"Fatal exception:0 flag:2 (EXCEPTION) epc1:0x40203f1c"', "crash"),
    "Tasmota's watchdog": (TASMOTA_INFO_TEMPLATE % '"Hardware Watchdog"', "watchdog"),
    "Tasmota's power-on": (TASMOTA_INFO_TEMPLATE % '"RTC Watch dog reset digital core and rtc module"', ""),
    "ext4": (journald_log("kernel: EXT4-fs error (device mmcblk0p2): ext4_lookup:1855: inode #12"), "file system"),
    "SD card": (journald_log("kernel: [   12.100000] mmc0: Timeout waiting for hardware interrupt."), "storage"),
    "dmesg": ("[  812.100000] I/O error, dev mmcblk0, sector 4096 op 0x1:(WRITE)\n", "storage"),
    "service": (journald_log("systemd[1]: kiln.service: Main process exited, code=dumped, status=11/SEGV"), "crash"),
    "sound journal": (
        journald_log(
            "kernel: EXT4-fs (mmcblk0p2): recovery complete",
            "kernel: EXT4-fs (mmcblk0p2): re-mounted. Opts: errors=remount-ro",
            "kernel: FAT-fs (mmcblk0p1): Volume was not properly unmounted. Some data may be corrupt.",
            "kernel: mmc1: error -110 whilst initialising SDIO card",
            *["kernel: hwmon hwmon1: Undervoltage detected!", "kernel: hwmon hwmon1: Voltage normalised"] * 4,
        ),
        "",
    ),
}


def parse_log_text(text: str, folder: Path) -> ConsoleLogAnalysis:
    (folder / "kiln.log").write_text(text)
    return analyse_console_log(folder / "kiln.log")


def finding_kinds(analysis: ConsoleLogAnalysis) -> set[str]:
    kinds = {failure.kind + "?" * (not failure.is_certain) for failure in analysis.failures}
    return kinds | {"crash" for _crash in analysis.crashes}


@pytest.mark.parametrize("name", CASES)
def test_log_yields_expected_findings_and_verdict(name: str, tmp_path: Path) -> None:
    text, kinds = CASES[name]
    analysis = parse_log_text(text, tmp_path)
    assert finding_kinds(analysis) == set(filter(None, kinds.split(", ")))
    assert analysis.verdict == ("valid" if not kinds else "unknown" if kinds.endswith("?") else "invalid")


def test_samples_have_no_false_failure() -> None:
    names = json.loads((SAMPLES_FOLDER / "expected.json").read_text(encoding="utf-8"))
    failures = {
        (name, failure.kind) for name in names for failure in analyse_console_log(SAMPLES_FOLDER / name).failures
    }
    with_watchdog = ("esp8266-nonos-2.2-watchdog-of-the-chip.log", "tasmota-13.1-esp8266-watchdog.log")
    assert failures == {(name, "watchdog") for name in with_watchdog}
    assert len(analyse_console_log(SAMPLES_FOLDER / "esphome-2026.1-crash-told-twice.log").crashes) == 1


def test_fault_is_detected_among_healthy_boots(tmp_path: Path) -> None:
    faults = {
        "boot loop": (RESTART_BANNER + "kiln: no probe\n") * 3,
        "brown-out loop": (RESTART_BANNER + "kiln: radio\n" + BROWNOUT_LINE) * 3,
        "watchdog": rom_banner("TG0WDT_SYS_RESET") + APP_OUTPUT,
        "file system": POWER_ON_BANNER + REFORMAT_LINES,
        "": "",
    }
    for seed in range(60):
        random = Random(seed)
        reasons = random.choices(("POWERON_RESET", "DEEPSLEEP_RESET", "USB_UART_CHIP_RESET"), k=random.randint(2, 6))
        boots = [rom_banner(reason) + APP_OUTPUT * (1 + index) for index, reason in enumerate(reasons)]
        kind = random.choice(list(faults))
        boots.insert(random.randint(1, len(boots)), faults[kind])
        stamp = random.choice(("", "12:33:01.125 -> ", "[2024-03-04 12:33:01] "))
        text = "".join(f"{stamp}{line}\n" for line in "".join(boots).splitlines())
        assert finding_kinds(parse_log_text(text, tmp_path)) == {kind} - {""}, seed


@pytest.mark.parametrize("stamp", ["Mar 03 08:10:01", "2024-03-03T08:10:01+0100", "[    1.500000]"])
def test_journal_shows_boots_and_low_voltage(stamp: str, tmp_path: Path) -> None:
    traceback = ("Traceback (most recent call last):", '  File "/opt/kiln.py", line 7, in <module>', "OSError: 5")
    text = journald_log("kernel: Under-voltage detected! (0x00050005)", stamp=stamp)
    analysis = parse_log_text(
        text + journald_log(*(f"python3[412]: {line}" for line in traceback), stamp=stamp), tmp_path
    )
    assert ([start.line for start in analysis.starts], analysis.low_voltage_lines) == ([1, 5], [4])
    assert analysis.crashes == [ConsoleCrash(8, "OSError: 5 (kiln.py:7)")]


def test_last_line_names_failure(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for name, summary in (("brown-out loop", "3 starts, 3 reports of low voltage"), ("blank flash", "4 starts")):
        parse_log_text(CASES[name][0], tmp_path)
        assert main(["check", str(tmp_path / "kiln.log"), "--model", "console"]) == 1
        last_line = capsys.readouterr().out.splitlines()[-1]
        assert last_line.startswith(f"INVALID {CASES[name][1].split(',')[0]}") and summary in last_line


def test_planned_cut_yields_one_start_without_crash() -> None:
    """Neither a slow supply nor a first start that formats its flash counts against firmware in a run."""
    parser = ConsoleParser()
    findings = parser.feed(BROWNOUT_LINE.strip())
    parser.expect_restart()
    text = (
        rom_banner("POWERON_RESET", "")
        + rom_banner("RTCWDT_RTC_RESET", "flash read err, 1000\n") * 2
        + rom_banner("RTCWDT_RTC_RESET")
    )
    findings += [
        finding for line in (text + REFORMAT_LINES + APP_OUTPUT).splitlines() if line for finding in parser.feed(line)
    ]
    assert [type(finding) for finding in findings if isinstance(finding, BootStart | ConsoleCrash)] == [BootStart]
