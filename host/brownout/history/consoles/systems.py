r"""Tables of what embedded systems print when they start, about their reset reason, and when they crash.

An expression matches at the beginning of a line, or after the system's own log prefix. So a line that only quotes a
crash, such as "last time: Guru Meditation Error ...", does not match. The texts come from several versions of the named
sources, never from applications. parser.py interprets sequences of lines.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

# The stages of one start, in order: the chip's ROM, the boot loader, the system, and the application.
ROM, LOADER, SYSTEM, APPLICATION = range(4)
SOFT_RESTART = -1  # a program restarts by itself, without a chip reset
LAB_RESTART = -2  # the virtual lab reruns a board's command; this comes before any output of the chip

BRACKET_PREFIXES = r"(?:\[[^\]]{1,40}\] ?){0,3}"  # [00:00:09.038,299] or [  372.381000] [CPU0] or [ALERT]
ESP_TIME = r"\([\d:. -]+\)"  # time since the start, or time of day
# MicroPython on an ESP32 prints a dozen lines of advice before the line that names a crash.
CRASH_PREFACE, PREFACE_LINES = "A fatal error occurred", 16


@dataclass(frozen=True)
class SystemPatterns:
    """The messages of one system. start_patterns: (stage, expression) pairs.

    A group named `reason` captures the reset reason.
    """

    name: str
    crash_prefix: str = ""
    start_patterns: tuple[tuple[int, str], ...] = ()
    crash_patterns: tuple[str, ...] = ()


SYSTEM_PATTERNS = (
    SystemPatterns(
        "ESP32 with ESP-IDF or Arduino",  # components/{esp_system,esp_libc,freertos,heap}; ROM: no source
        crash_prefix=rf"(?:E {ESP_TIME} (?:task_wdt|esp_system\w*|cache_err): )?",
        start_patterns=(
            (ROM, r"rst:0x[\da-f]+ \((?P<reason>\w+)\)"),
            (LOADER, rf"I {ESP_TIME} boot: (?:ESP-IDF|MCUboot) .*2nd stage bootloader"),
            (SYSTEM, rf"I {ESP_TIME} cpu_start: Pro cpu start user code"),
        ),
        crash_patterns=(
            r"Guru Meditation Error\b",
            r"abort\(\) was called at PC",
            r"assert failed: .*:\d+ \(",
            r"Assert failed in .+:\d+ ",
            r"\S+:\d+ \(\w+\)- ?assert failed!",
            r"\*{3}ERROR\*{3} A stack overflow in task ",
            r"Stack smashing protect failure!",
            r"CORRUPT HEAP: ",
            r"ESP_ERROR_CHECK failed: ",
            r"ESP_FAULT_ASSERT ",
            r"Core +\d+ register dump:",
            r"Backtrace: ?0x[\da-f]{8}:0x[\da-f]{8}",
            r"ASSERT_(?:PARAM|ERR)\(.*, in .+ at line \d+",  # its Bluetooth controller
            r"Task watchdog got triggered\.",
            r"Unhandled (?:debug exception|interrupt \d+ on cpu \d)",
            r"Undefined behavior of type ",
            r"Fatal error: [ID]RAM0 PMS ",
            r"Panic handler entered multiple times\.",
            r"ELF file SHA256: ",  # if the log begins mid-crash; at startup this line has a log prefix
        ),
    ),
    SystemPatterns(
        "ESP8266",  # core_esp8266_postmortem.cpp; the SDK's own handler says "Fatal exception"
        start_patterns=((ROM, r"ets Jan +\d+ \d{4}, ?(?P<reason>rst cause:\d+)"),),
        crash_patterns=(
            r"(?:Fatal exception|Exception) \(\d+\):",
            r"Fatal exception \d+\(\w+\):",
            r"Soft WDT reset\b",
            r">>>stack>>>$",
            r"Panic \S+:\d+ ",
            r"Abort called$",
            r"Unhandled C\+\+ exception: ",
            r"Stack (?:overflow detected$|smashing detected at 0x)",
            r"User exception \(panic/abort/assert\)",
        ),
    ),
    SystemPatterns(
        "ESPHome", start_patterns=((APPLICATION, rf"{BRACKET_PREFIXES}(?:\[I\])?\[logger:\d+\]: Log initialized"),)
    ),
    SystemPatterns(
        "Tasmota", start_patterns=((APPLICATION, r"(?:[\d:.-]+ )?Project \S+ .*Version \d+\.\d+.*\([\w-]+\)"),)
    ),
    SystemPatterns(
        "Zephyr and nRF Connect SDK",  # kernel/banner.c, kernel/fatal.c, arch/*/core/**/f*.c, sys/__assert.h
        crash_prefix=rf"{BRACKET_PREFIXES}(?:<err> (?:os|fatal_error|mpsl)[\w.]*: (?:\w+: )?|E: |FATAL: )?",
        start_patterns=(
            (LOADER, rf"{BRACKET_PREFIXES}\*{{3}} Booting MCUboot .*\*{{3}}"),
            (SYSTEM, rf"{BRACKET_PREFIXES}\*{{3,5}} Booting .*\*{{3,5}}"),
        ),
        crash_patterns=(
            r"(?:>>> )?ZEPHYR FATAL ERROR ",
            r"\*{5} (?:[A-Z]+ FAULT|Hardware exception|Kernel (?:OOPS|Panic)|Reserved Exception|CPU Page Fault)",
            r"Fatal fault in (?:\w+ )?(?:thread|ISR|task)\b",
            r"Fault! EXC #\d",
            r"\*\* FATAL EXCEPTION",
            r" ?mcause: \d+, [A-Z]",
            r"ASSERTION FAIL \[",
            r"FATAL ERROR: \w+Fault",  # TF-M
        ),
    ),
    SystemPatterns(
        "Mbed OS",  # platform/source/mbed_error.c, mbed_fault_handler.c, mbed_assert.c
        crash_patterns=(
            r"\+\+ MbedOS (?:Error Info|Fault Handler) \+\+",
            r"RTX error code: ",
            r"mbed assert(?:at)?ion failed: ",
        ),
    ),
    SystemPatterns(
        "RIOT",  # core/lib, cpu/cortexm_common/vectors_cortexm.c, cpu/esp_common
        start_patterns=((SYSTEM, r"\w+\(\): This is RIOT!"),),
        crash_patterns=(
            r"\*{3} RIOT kernel panic:",
            r"FAILED ASSERTION\.",
            r"scheduler\(\): stack overflow detected",
            r"ISR stack overflowed",
            r"Context before hardfault:",
            r"#!\w+ abort at 0x",
            r"EXCEPTION!! exccause=\d",
            r"Exception @0x[\da-f]+, cause ",
        ),
    ),
    SystemPatterns(
        "NuttX",  # sched/misc/assert.c, arch/*/src/**/*fault*.c; its log may name the function
        crash_prefix=(
            rf"{BRACKET_PREFIXES}(?:(?:_|up_|arm_|riscv_|xtensa_|dump_)?"
            r"\w*(?:assert|fault|panic|exception|trap|irq)\w*: )?"
        ),
        start_patterns=((SYSTEM, r"NuttShell \(NSH\)"),),
        crash_patterns=(
            r"PANIC(?:!!!|:) ",
            r"(?:CPU\d: )?Assertion failed\b.* at file:",
            r"(?:User Exception: EXCCAUSE|Unhandled Exception \d)",
            r"EXCEPTION: .+\. MCAUSE",
            r"Segmentation fault in ",
        ),
    ),
    SystemPatterns(
        "RT-Thread",  # src/kservice.c, libcpu/*/cpuport.c
        start_patterns=((SYSTEM, r"- RT - +Thread .*Operating System"),),
        crash_patterns=(
            r"hard fault on (?:thread: |handler)",
            r"\(.+\) assertion failed at function:",
            r"thread:\S+ stack overflow",
        ),
    ),
    SystemPatterns(
        "STM32 with CmBacktrace, and what CubeMX writes",  # cm_backtrace/Languages, `assert_failed`
        crash_patterns=(
            r"(?:Fault|Assert) on (?:thread \S|interrupt or bare metal)",
            r"在(?:线程\(.*\)中|中断或裸机环境下)发生(?:断言|错误异常)",
            r"(?:Hard|Bus|Usage|Memory management) fault is caused by ",
            r"Error: (?:Thread|Main) stack\([\da-f]+\) was overflow",
            r"Wrong parameters value: file .+ on line \d+",
        ),
    ),
    SystemPatterns(
        "nRF5 SDK",  # app_error_weak.c, hardfault_implementation.c; Contiki-NG has the same handler
        crash_prefix=rf"{BRACKET_PREFIXES}(?:<error> \w+: )?",
        crash_patterns=(
            r"HARD FAULT at 0x",
            r"(?:SOFTDEVICE: )?ASSERTION FAILED\b",
            r"SOFTDEVICE: INVALID MEMORY ACCESS",
            r"UNKNOWN FAULT at 0x",
            r"ERROR \d+ \[\w+\] at .+:\d+",
        ),
    ),
    SystemPatterns("Raspberry Pi Pico's SDK", crash_patterns=(r"\*{3} PANIC \*{3}",)),  # pico_platform/panic.c
    SystemPatterns(
        "MicroPython",  # ports/*/main.c, stm32/boardctrl.c, stm32_it.c. tracebacks.py handles tracebacks.
        start_patterns=((SOFT_RESTART, r"(?:MPY|PYB): (?P<reason>soft reboot)"),),
        crash_patterns=(
            r"A fatal error occurred\. The crash dump printed below",
            r"FATAL ERROR:$",
            r"HardFault$",
            r"FATAL: uncaught (?:exception|NLR) ",
            r"(?:NLR jump failed|uncaught NLR)",
        ),
    ),
    SystemPatterns(
        "CircuitPython",  # main.c, supervisor/shared/safe_mode.c. Reports a crash only after the restart.
        start_patterns=((SYSTEM, r"(?:Running in safe mode! )?Auto-reload is o(?:n|ff)\."),),
        crash_patterns=(
            r".*\bCircuitPython (?:core )?code crashed hard\.",
            r"(?:Internal w|W)atchdog timer expired\.",
            r"Stack overflow\. Increase stack size\.",
            r"Crash into the HardFault_Handler",
            r"The CircuitPython heap was corrupted",
        ),
    ),
    SystemPatterns(
        "Espruino",  # src/jsinteractive.c, src/jsutils.c
        start_patterns=((SYSTEM, r" *\|_\| (?:http://)?(?:www\.)?espruino\.com"),),
        crash_patterns=(
            r"Uncaught (?:\w*(?:Error|Exception)\b|[\"\d{])",
            r"ASSERT(?:\(.*\))? FAILED AT ",
            r"OUT OF MEMORY$",
            r"NRF ERROR 0x",
        ),
    ),
    SystemPatterns(
        "NodeMCU",  # app/lua/lua.c, lauxlib.c
        start_patterns=((SYSTEM, r"NodeMCU \d+\.\d+\.\d+"),),
        crash_patterns=(r"PANIC: unprotected error in call to Lua API", r"Lua error: "),
    ),
    SystemPatterns(
        "TinyGo", crash_patterns=(r"panic: \S", r"fatal error: .* (?:sp|mcause)=")
    ),  # src/runtime/panic.go, runtime_*hardfault*.go
    SystemPatterns(
        "Rust",  # core's message in both of its forms; esp-backtrace, esp-hal, panic-probe
        crash_prefix=r"(?:[\d.:TZ -]*\W{0,2}(?:ERROR|error|E)\W{1,4})?(?:thread '.*' (?:\(\d+\) )?)?",
        crash_patterns=(
            r"!! A panic occur+ed\b",
            r"={5,} PANIC ={5,}",
            r"panicked at (?:'.*', )?\S+:\d+",
            r"(?:\[\w+\] )?Exception (?:occur+ed\b|'.+' mepc=)",
        ),
    ),
    SystemPatterns(
        "Mongoose OS",  # src/mgos_core_dump.c, arm_exc_top.c
        start_patterns=((SYSTEM, rf"{BRACKET_PREFIXES}(?:\S+:\d+ +)?Mongoose OS \d+\.\d+"),),
        crash_patterns=(r"-{3} Exception \d+ \(", r"-{3} BEGIN CORE DUMP -{3}", r"abort\(\) called, sp = ", r"!! WDT$"),
    ),
    SystemPatterns(
        "Mynewt",  # kernel/os/src/arch/*/os_fault.c
        crash_patterns=(r"(?:\d+ )?Assert @ 0x", r"(?:\d+ )?Unhandled interrupt \(\d+\), exception sp 0x"),
    ),
    SystemPatterns(
        "Contiki-NG",  # os/contiki-main.c, os/lib/assert.c, arch/cpu/nrf
        crash_prefix=r"(?:\[\w+ *: [\w -]+\] )?",
        start_patterns=((SYSTEM, r"\[INFO: Main +\] Starting Contiki-NG"),),
        crash_patterns=(r"Assertion failed: file .+, line \d+\.", r"HARD FAULT at 0x"),
    ),
    SystemPatterns(
        "Bouffalo's SDK",  # bl602/bl_irq.c and the applications' main.c
        start_patterns=((SYSTEM, r"Booting BL\d+ Chip\.\.\."),),
        crash_patterns=(r"Exception Entry-+>>>",),
    ),
    SystemPatterns("Realtek's SDK", crash_patterns=(r"RTL\d+\w*\[HAL\]: Hard Fault Error",)),
    SystemPatterns("LibreTiny", start_patterns=((SYSTEM, r"(?:I \[ *[\d.]+\] )?LibreTiny v\d"),)),
    SystemPatterns(
        "Teensy",  # cores/teensy4/CrashReport.cpp; reports a crash only after the restart
        crash_patterns=(r" *A problem occurred at \(system time\) ",),
    ),
    SystemPatterns(
        "U-Boot and Linux",  # arch/arm/lib/interrupts*.c; kernel/panic.c, arch/*/mm/fault.c, arch/*/kernel/traps.c
        crash_prefix=r"(?:\S+ kernel: )?(?:<\d>)?(?:\[ *\d+\.\d+\]\[?[\w ]*\]? ?)?",
        start_patterns=(
            (ROM, r"U-Boot (?:SPL|TPL) \d{4}\.\d\d"),
            (LOADER, r"U-Boot \d{4}\.\d\d"),
            (LOADER, r"-- (?:Boot [\da-f]{32}|Reboot) --$"),  # journalctl
            (SYSTEM, r"(?:\[ *0\.0+\] )?Linux version \d"),
        ),
        crash_patterns=(
            r"Kernel panic - not syncing",
            r"Unable to handle kernel ",
            r"Internal error: .*\[#\d+\]",
            r"(?:kernel )?BUG: |kernel BUG at ",
            r"Oops(?::| -|\[)",
            r"watchdog: BUG: soft lockup",
            r"\S+\[\d+\]: (?:segfault at |unhandled )",
            r"\S+\.service: Main process exited, code=(?:dumped|killed, status=\d+/(?:SEGV|ABRT|BUS|ILL|FPE))",
            r"### ERROR ### Please RESET the board",
            r"\"Synchronous Abort\" handler, esr",
            r"(?:undefined instruction|prefetch abort|data abort)$",
        ),
    ),
    SystemPatterns(
        "C and C++ libraries",  # newlib and picolibc, glibc, lwIP, libstdc++; common FreeRTOS handlers
        crash_patterns=(
            r"assertion \".*\" failed: file ",
            r"(?:\*{3} )?[Aa]ssertion failed: .+\bline \d+",
            r"\W{0,4}(?i:assert\w*)\b.{0,60}?\b[\w/.-]+\.(?:c|cc|cpp|h|hpp|ino)\b\W{0,8}(?:line\W{0,2})?\d+",
            r"Assertion \".*\" failed at line \d+ in ",
            r"(?:\S+: )?\S+:\d+: .*Assertion [`'].*' failed\.?$",
            r"terminate called (?:after throwing|without an active)",
            r"pure virtual method called",
        ),
    ),
    SystemPatterns(
        "A virtual board with a MicroPython project",  # subjects/own_firmware/boards/program_board.py
        start_patterns=((ROM, r"brownout: the board starts(?: after (?P<reason>deep sleep))?$"),),
    ),
    SystemPatterns(
        "A board that is a command",  # brownout_virtual/command/board.py
        start_patterns=((LAB_RESTART, r"brownout: the command starts again$"),),
        crash_patterns=(r"brownout: the command ended with (?:signal|exit) [1-9]",),
    ),
)

# Reset reasons that are printed after the first lines of a start.
RESET_REASON_LINE = re.compile(
    r"reset caused by:$"  # Zephyr's shell; a line "- watchdog" for each follows
    r"|(?!.*\b(?:[Ll]ast|[Pp]revious)\b).*?"  # a board may also print stored reasons of earlier resets
    r"(?i:\b(?:reset|restart|reboot|boot)[ _-]?(?:reason|cause))\b[\"']?\s*+(?:[:=]|is|was)\s*+[\"']?"
    r"(?P<reason>[^\"'{},;]*[^\"'{},;\s])"
)
RESET_REASON_ITEM = re.compile(r"- (?P<reason>[\w -]+)$")

# A low-voltage warning is correct behaviour, not a crash.
LOW_VOLTAGE = re.compile(rf"(?:E {ESP_TIME} \w+: )?Brownout detector was triggered|.*\b[Uu]nder-?voltage detected")

# What boot loaders print between their own banner and the application's, which may look the same.
BOOT_LOADER_LINES = re.compile(
    r"(?:Starting (?:Direct-XIP )?bootloader|Starting swap using|Boot source: |(?:Primary|Secondary) (?:image|slot): "
    r"|Image index: \d|Swap type: |Image \d+ (?:upgrade|copying|loaded|in slot|RAM)|Bootloader chainload"
    r"|Jumping to the (?:first )?image slot"  # MCUboot
    r"|Attempting to boot |Firmware signature verified|Booting TF-M|\[Sec Thread\])"  # nRF Connect SDK, TF-M
)
# What an ESP32's ROM prints during a start. These lines do not count as application output.
ROM_LINES = re.compile(
    r"ets[ _]|ESP-ROM:|Build:|rst:0x|configsip:|SPIWP:|clk_drv:|mode:|load:|tail |entry |flash read err|invalid header"
    r"|csum err|Saved PC:|waiting for download|Falling back to built-in command interpreter"
)

# Classifies reset reasons across systems; the first match wins. parser.py decides which a power loss can cause.
RESET_KINDS = {
    "brown-out": r"brown|voltage|glitch|\bbor|(?:_|\b)bod(?:_|\b)|dipped",
    "watchdog": r"wdt|wdo?g|watch ?dog|timer group|cause:4",
    "deep-sleep": r"sleep|wake|low power",
    "usb": r"usb|jtag",
    "crash": r"panic|exception|crash|(?<!de)fault|lock-?up|assert|abort|fatal|blocked",
    "power": r"power|\bpor|chip_pu|vbat|cold|cause:[01]\b",
    "software": r"soft|sft|(?:^|_|\b)sw(?:_|\b)|sys(?:tem)?[_ ]?re(?:set|start)|reboot|cause:3",
    "pin": r"\bpin|\bext|nrst|cause:2",
}
