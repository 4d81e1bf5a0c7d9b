"""A board's entry point: reads config.json, loads the port and runs. Enters safe mode after three failed starts.

In safe mode the board reports the error, on the console and as an event on the cable, and stays at its prompt so that
it can be flashed. The next reset tries once more. Ctrl-C leads to the prompt at any time. Each error is logged to a
file, which is deleted once a start has run for a few seconds; so only failures in a row count, and normal starts write
nothing. Must not rely on any part of brownout_node being intact, since that may be the cause of the failure.
"""

import sys

FAILURES = "brownout_node.failed"  # one line per failed start, with its error
MOST_FAILURES = 3
OWN = "brownout_node_own"  # extra protocols for frozen firmware; a folder named brownout_node would hide the package


def failures():
    try:
        with open(FAILURES) as file:
            return file.read().split("\n")
    except OSError:
        return []


def note(lines):
    with open(FAILURES, "w") as file:
        file.write("\n".join(lines))


def wait_for_power():
    # On a weak supply a file reads differently each time, and a write in that state can destroy the file system.
    import time

    tries = 20
    while tries:
        try:
            with open("config.json", "rb") as file, open("config.json", "rb") as copy:
                if file.read() == copy.read():
                    return
        except MemoryError:
            return
        except OSError:  # missing, or only unreadable for now
            tries -= 1
        time.sleep_ms(100)


def healthy():
    import os

    wait_for_power()
    if failures():
        os.remove(FAILURES)


def take_own(names):
    import os

    if OWN in os.listdir():
        files = os.listdir(OWN)
        for name in names:
            if name + ".mpy" in files:
                module = __import__(OWN + "." + name, None, None, ("PROTOCOL",))
                sys.modules["brownout_node.core." + name] = module


def start():
    import json

    from brownout_node import ports

    with open("config.json") as file:
        document = json.load(file)
    port = ports.load()
    if getattr(port, "memory", None):
        # An ESP32 has to set Wi-Fi's memory aside before its heap grows, which loading the shell can already cause.
        port.prepare(document)

    from brownout_node import startup

    take_own(document.get("protocols", ()))
    shell = startup.boot(document, port, healthy)
    del startup  # so that its heap is freed
    shell.run()


def safe_mode(reason):
    print("brownout: safe mode:", reason)
    try:
        from brownout_node.core import codec, schema
        from brownout_node.transport import serial

        event = codec.encode_event(0, 1, 0, 0, schema.SAFE_MODE, (reason[:64],))
        sys.stdout.buffer.write(serial.encode_to_host(serial.events_payload(0, event)))
    except Exception as error:  # the firmware is damaged; the printed text must suffice
        print("brownout: no event:", error)


def restart():
    import machine

    if hasattr(machine, "reset"):
        machine.reset()
    sys.exit(1)  # the unix port: its supervisor starts it again


def main():
    lines = failures()
    if len(lines) >= MOST_FAILURES:
        note(lines[-MOST_FAILURES + 1 :])
        safe_mode(lines[-1])
        return
    try:
        start()
    except KeyboardInterrupt:
        print("brownout: interrupted; this is the prompt")
    except Exception as error:  # of any kind: a board that cannot start must reach safe mode
        sys.print_exception(error)
        wait_for_power()
        # Read the file again: it is gone if this start was healthy.
        note(failures() + [("%s: %s" % (type(error).__name__, error)).replace("\n", " ")])
        restart()


main()
