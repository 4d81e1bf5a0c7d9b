"""One interface for everything that differs between boards. `load()` returns the port for the current platform.

    port.name                         "unix", "esp32", "rp2"
    port.memory                       esp_memory.py if Python's heap shares its memory with Wi-Fi, otherwise None
    port.max_segments                 how many unacknowledged TCP segments the network stack can spare
    port.flash_region()               block device for the journal (extended protocol: offsets, ioctl 4, 5 and 6)
    port.reset_cause()                why this boot began, as text
    port.unique_id()                  bytes that no other board has
    port.entropy()                    24 random bits
    port.prepare(document)            starts drivers that need memory outside the heap, before anything large is loaded.
                                      It may be called twice
    port.join(config)                 a job (see shell.py) that ends once the network is up, or raises OSError. It may
                                      be called repeatedly
    port.stop_radio()                 with Wi-Fi: switches the radio off until the next join()
    port.restart_for_broker()         with Wi-Fi: resets the chip, whose next reset_cause() is "no broker"
    port.watchdog(timeout_ms)         starts the watchdog (unless 0), and returns the function that feeds it
    port.console()                    non-blocking input and output on the cable; see common.Console
    port.firmware_files()             names of the firmware's files on this board's file system, sorted
    port.power_off()                  the closest thing to a power cut that the board can do by itself; does not return
    port.release()                    releases the console and the watchdog when the prompt takes over

Must not be imported by core.
"""

import sys

from ..core.boot_code import boot_only


@boot_only
def load():
    name = "unix" if sys.platform in ("linux", "darwin") else sys.platform
    return __import__("brownout_node.ports." + name, None, None, ("Port",)).Port()
