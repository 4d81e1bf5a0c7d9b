"""Tables of the lines that show a failure other than a crash, or a crash that happened before the last start.

failures.py interprets them. As in systems.py, the texts come from the named systems, never from applications.
"""

from __future__ import annotations

import re

from .systems import ESP_TIME

_KERNEL_PREFIX = r"(?:<\d>)?(?:\[ *\d+\.\d+\] ?)?"
_ESPHOME_PREFIX = r"(?:\[[^\]]{1,40}\] ?){0,2}\[[EW]\]\[[\w.]+:\d+\](?:\[\w+\])?: "

# The usual log lines of known systems. They show that the log is readable, even if it has no start.
LOG_LINE = re.compile(
    rf"[EWIDV] {ESP_TIME} [\w.-]+: "  # ESP-IDF
    r"|(?:\[[^\]]{1,40}\] ?){0,2}\[(?:[EWICDV]|VV)\]\[[\w.]+:\d+\]"  # ESPHome, Arduino on ESP32
    r"|(?:\[[^\]]{1,40}\] )?<(?:err|wrn|inf|dbg)> \w"  # Zephyr
    r"|(?:[\d:.-]+ )?(?:MQT|RSL|WIF|CFG|HTP): "  # Tasmota
    r"|MicroPython v\d"
)

# A reset reason or a report of low voltage, with nothing before it.
REASON_WITHOUT_PREFIX = re.compile(r"(?i)re(?:set|start|boot)|boot|brownout detector|hwmon |under-?voltage")

# The output of ROMs and boot loaders, beyond systems.ROM_LINES. It does not show that the application runs.
LOADER_LINE = re.compile(
    r"load 0x|ho \d+ tail |room \d|chksum |csum 0x|v[\da-f]{8}$|~ld$|wdt reset$"  # ESP8266
    r"|\*{3,5} (?:delaying boot|Using (?:Zephyr OS|nRF Connect SDK)) "
    rf"|[EWI] {ESP_TIME} (?:boot|esp_image|flash_parts|qio_mode)[\w.]*: "
)

# A ROM or boot loader has found nothing to run. It may still succeed at its next attempt, which BOOT_PROGRESS shows.
BOOT_ERROR = re.compile(
    r"invalid header: 0x|flash read err|csum err|ets_main\.c|ets_loader\.c|Checksum failure\."  # ESP32, ESP8266
    rf"|E {ESP_TIME} boot: (?:No bootable app partitions|load partition table error|Failed to verify partition table)"
    r"|.{0,60}\bUnable to find bootable image"  # MCUboot
    r"|Wrong Image (?:Format|Type) for boot[mz] command|ERROR: can't get kernel image"  # U-Boot
)
BOOT_PROGRESS = re.compile(r"entry 0x|~ld$|Starting kernel")
DOWNLOAD_MODE = re.compile(r"waiting for (?:download|host)")
FLASHED = re.compile(r"waiting for download|Hash of data verified|Hard resetting via|Chip erase completed")

# What a terminal or a build writes before the board's first line, and noise from a port that has just been opened.
TERMINAL_LINE = re.compile(
    r"\W*$|.*(?:\\x[\da-f]{2}|\ufffd)|-{3} |=~=~=|\[tio |\[?(?:Connected|Disconnected)\]?$|Script started "
    r"|.*(?:/dev/(?:tty|cu\.|serial)|\bCOM\d|\b[Cc](?:trl|TRL|ontrol)[-+]|\[C-a\])"
    r"|.*\b(?:picocom|[Mm]inicom|[Mm]initerm|mpremote|esptool|idf\.py|idf_monitor|pio device|tio v?\d)\b"
    r"|(?:OPTIONS: |Compiled on |Executing action: |Terminal ready|Monitor port settings|baudrate=)"
    r"|(?:Compiling|Linking|Building|Archiving|Uploading|Sketch uses|Global variables use|Writing at)\b|\[\d+/\d+\] "
    r"|(?:port|flowcontrol|baudrate|parity|databits|stopbits|escape|local echo|no\w+|hangup|\w+_cmd|\w+map|logfile"
    r"|initstring|exit\w*) (?:is|are)? *:"  # picocom's settings
)

ROM_LOADING = re.compile(r"load:0x")
ROM_BANNER = re.compile(r"ets [A-Z][a-z]{2} +\d+ \d{4} |ESP-ROM:")  # an ESP32's line before its reset reason

# Firmware that counts its failed starts, and has seen too many.
# or Tasmota
BOOT_LOOP = re.compile(rf"{_ESPHOME_PREFIX}Boot loop detected|(?:[\d:.-]+ )?FRC: Some settings have been reset")

# Reports of the crash that caused this start. Over a network, they are all that these systems show of it.
CRASH_REPORT = re.compile(
    rf"{_ESPHOME_PREFIX}\*{{3}} CRASH DETECTED ON PREVIOUS BOOT"
    r"|.*\"RestartReason\": ?\{ ?\"Exception\":"  # Tasmota
)

# The last words before a restart that somebody asked for, and before a sleep that ends with a reset.
INTENDED_RESTART = re.compile(
    r"\b(?:ota|update|upgrade|upload)\b.{0,30}\b(?:success|succeed|complete|done|finish)|\bRESULT = |\bUPL: Success"
    r"|\b(?:restart|reboot|reset) (?:requested|command)",
    re.IGNORECASE,
)
SELF_RESTART = re.compile(r"\b(?:restarting|rebooting|resetting|(?:to|will) (?:restart|reboot|reset))\b", re.IGNORECASE)
GOING_TO_SLEEP = re.compile(r"\b(?:go|going|enter\w*)\b.{0,20}sleep|deep.?sleep|\bsleeping", re.IGNORECASE)

# Reset reasons that name a watchdog or a crash, but are also reported when nothing failed.
HARMLESS_REASON = re.compile(
    r"(?i:rtc watch ?dog.* rtc)"  # ESPHome's and Tasmota's words for what early ESP32s do at power-on
    r"|^WDOG\d?$"  # U-Boot on i.MX, whose `reboot` uses the watchdog
    r"|(?i:\b(?:no|not|none|false)\b|[=:] ?0\b(?! flag))"  # a list of flags
)

FILE_SYSTEM_DAMAGE = re.compile(
    r"(?:The |FAT )?[Ff]ilesystem appears to be corrupted"  # MicroPython
    r"|.*\bCorrupted dir pair at (?!\{?(?:0x)?[01],? (?:0x)?[01]\b)"  # littlefs, other than its superblock
    r"|.*\b(?:LFS assert: |lfs\.c:\d+:.*[Aa]ssert|assert failed: lfs_\w+ |Superblock \w+ has become unwritable"
    r"|Cycle detected in tail list)"
    # A node with a wrong checksum is what any power cut leaves in JFFS2, so it counts only if a file needs it.
    rf"|{_KERNEL_PREFIX}(?:(?:jffs2|JFFS2):? error: |(?:jffs2: )?(?:Newly-erased block contained word "
    r"|(?:Erase at|Write of \d+ bytes at|Write clean marker to block at) 0x\w+ failed|\w+ CRC \w+ != calculated CRC "
    r"|\w+ CRC failed on REF_PRISTINE ))"
    rf"|{_KERNEL_PREFIX}(?:(?:ubi\d+|UBI) error: (?!.*(?:cannot attach|cannot open|no valid UBI magic))"
    r"|(?:ubi\d+|UBI|UBIFS) warning\b.*\bswitch(?:ed)? to read-only mode)"
    rf"|{_KERNEL_PREFIX}(?:EXT[234]-fs error|EXT[234]-fs \(\w+\): (?:Remounting filesystem read-only|error count\b)"
    r"|EXT[234]-fs warning .*I/O error"
    r"|Aborting journal on device|FAT-fs \(\w+\): (?:error|Filesystem has been set read-only)"
    r"|F2FS-fs \(\w+\): .*(?:[Cc]orrupt|[Ii]nconsistent)|(?:UBIFS|SQUASHFS|BTRFS) error)"
    r"|\S+: UNEXPECTED INCONSISTENCY"  # e2fsck
)
# These are also printed for blank flash, before the first start formats it.
MOUNT_FAILURE = re.compile(
    r".*\bCorrupted dir pair at "
    rf"|[EW] {ESP_TIME} (?:SPIFFS|esp_littlefs|vfs_fat_spiflash): (?:f_)?mount failed"
    r"|.{0,60}\bcan't mount \(LFS -\d+\)"  # Zephyr
    rf"|{_KERNEL_PREFIX}(?:jffs2: )?(?:jffs2_scan_eraseblock\(\): Magic bitmask |Cowardly refusing to erase blocks)"
    rf"|{_KERNEL_PREFIX}(?:ubi\d+|UBI) error: .*cannot attach"
    r"|Performing initial setup"  # MicroPython on ESP32 and ESP8266
)
FORMATTING = re.compile(r"\bformat(?:ting|ted)\b|Performing initial setup", re.IGNORECASE)

STORAGE_ERROR = re.compile(
    rf"{_KERNEL_PREFIX}(?:mmc\d: (?:error -\d+ whilst initialising (?:SD|MMC) card|[Tt]imeout waiting for hardware"
    r"|[Cc]ard (?:stuck|never left busy state))|mmcblk\d\w*: (?:error -\d+|timed out|recovery failed)"
    r"|(?:\w+: )?I/O error, dev (?:mmcblk|sd|nvme)|Buffer I/O error on dev(?:ice)? (?:mmcblk|sd|nvme))"
)

# systemd's words are English in every locale. In the kernel's log and on the console they keep a prefix.
_SYSTEMD_PREFIX = rf"{_KERNEL_PREFIX}(?:systemd(?:-oomd)?\[\d+\]: |\[ +OK +\] )?"
_UNIT = rf"{_SYSTEMD_PREFIX}(?P<unit>\S+\.\w+): "
OUT_OF_MEMORY, SERVICE_WATCHDOG, RESTART_LOOP, EMERGENCY_MODE = "OOM kill", "service hang", "restart loop", "emergency"
SERVICE_FAILURES = {
    OUT_OF_MEMORY: re.compile(
        rf"{_SYSTEMD_PREFIX}(?:(?:Memory cgroup o|O)ut of memory(?: \(\w+\))?: Kill|Killed /\S+ due to (?:memory|swap)"
        r"|\S+: (?:A process of this unit has been killed by the OOM killer|Failed with result 'oom-kill'))"
    ),
    SERVICE_WATCHDOG: re.compile(rf"{_UNIT}(?:Watchdog timeout|Failed with result 'watchdog')"),
    RESTART_LOOP: re.compile(
        rf"{_UNIT}(?:Start request repeated too quickly|Failed with result 'start-limit-hit')"
        r'|(?:INIT: )?Id "\w+" respawning too fast|(?:procd: )?Instance \S+ s in a crash loop'  # SysV init, OpenWrt
    ),
    EMERGENCY_MODE: re.compile(
        rf"{_SYSTEMD_PREFIX}(?:You are in emergency mode|Entering emergency mode"
        r"|(?:Reached target|Started) (?:emergency\.\w+|Emergency (?:Mode|Shell)))"
    ),
}
# With a delay between its restarts, a failing service never reaches systemd's limit.
SERVICE_FAILED = re.compile(rf"{_UNIT}Failed with result ")
SERVICE_RESTARTS = re.compile(rf"{_UNIT}Scheduled restart job")
