"""Makes MicroPython's unix port look like a stock ESP32 or Pico W, for a user's program. Mounted read-only at /rom.

The supervisor (program_board.py) passes `settings` in the environment, and takes requests through the ROM's pipe. The
modules of this package replace built-in ones that would reach the host or differ from a board's; the folder above has
those that the unix port lacks. Must not imitate a library that a project could have a bug with, such as umqtt.
"""

import builtins
import gc
import json
import sys

import brownout_rom
import micropython
import uos as host_os
import utime as host_time

settings = json.loads(host_os.getenv("BOARD"))
chip = settings["chip"]  # the host's chip_table.py explains its entries
MACHINE = chip["machine"]
host_files = host_os.VfsPosix()
stepped = sys.modules.get("stepped")  # loaded only in the simulator
schedule = stepped.turns.schedule if stepped else micropython.schedule
_REST_MS = 5
_BUSY_CALLS = 20  # in one millisecond
_MQTT_CLIENT = "MQTT client"
_build_plain_class = builtins.__build_class__
_used, _read_buses, _host_names = set(), set(), set()
_busy = [0, 0]  # a millisecond, and the calls of `rest` in it


def _report_once(request, name, reported=_used):
    if name not in reported:
        reported.add(name)
        brownout_rom.power.write("%s %s\n" % (request, name))


def use(name):
    """Tells the lab that the program has used this stand-in."""
    _report_once("uses", name)


def read_bus(name):
    """Tells the lab that the program may wait for data on this bus, which could then lead to another board."""
    _report_once("polls", name, _read_buses)


def meet(fact):
    """Tells the lab that the program has run into one of the host's chip_facts.py."""
    _report_once("meets", fact)


def report_host_name(name):
    """Tells the lab of a name that no board has, which may be a placeholder."""
    _report_once("resolves", name.strip(), _host_names)


def report_long_wait():
    """Tells the lab that the program waits for ESP-NOW with the default timeout."""
    _report_once("waits", "default timeout")


def report_kept_stamp():
    """Tells the lab that the program compares ticks which lie seconds apart."""
    _report_once("compares", "ticks")


def report_free_memory(is_login):
    """Tells the lab how much heap is free, so that it can find a leak."""
    gc.collect()
    brownout_rom.power.write("free %d %d %d\n" % (is_login, host_time.ticks_ms(), gc.mem_free()))


def keep(name, value):
    """Has the supervisor put this into the settings of later boots."""
    settings[name] = value
    brownout_rom.power.write("keep %s\n" % json.dumps([name, value]))


def has_mqtt_client():
    """Whether the program has loaded one."""
    return _MQTT_CLIENT in _used


def _build_class(body, name, *bases):
    """A client that never calls shows nothing on the network, so it is known by what it can do."""
    built = _build_plain_class(body, name, *bases)
    if hasattr(built, "connect") and hasattr(built, "publish") and hasattr(built, "subscribe"):
        _report_once("loads", _MQTT_CLIENT)
    return built


def _rest_in_real_time():
    """For what programs call in a loop without a pause, which would otherwise take a whole processor."""
    now_ms = host_time.ticks_ms()
    _busy[1] = _busy[1] + 1 if now_ms == _busy[0] else 0
    _busy[0] = now_ms
    if _busy[1] >= _BUSY_CALLS:
        host_time.sleep_ms(_REST_MS)


rest = stepped.turns.rest if stepped else _rest_in_real_time


def read_lab_file(file):
    """Returns all of a small open file, which the lab rewrites in place and any thread of the program may read."""
    # Threads share the file's position. As each asks for exactly the file's size, that is always the start or the end.
    # So one that comes second gets nothing, and tries again.
    size, data = file.seek(0, 2), b""
    while not data:
        file.seek(0)
        data = file.read(size)
    return data


def require_int(value):
    if not isinstance(value, int):
        raise TypeError("can't convert %s to int" % type(value).__name__)
    return value


class Inert:
    """A peripheral with nothing connected: it takes any arguments, and each of its methods returns 0."""

    def __init__(self, *arguments, **options):
        use(type(self).__name__)

    def __getattr__(self, name):
        return 0 if name.isupper() else lambda *arguments, **options: 0


class _LateModule:
    """A stand-in that takes the place of a built-in module. It is loaded on first use, since it takes memory."""

    def __init__(self, name):
        self._name, self._module = name, None

    def __getattr__(self, attribute):
        if self._module is None:
            self._module = __import__("/rom/" + self._name)
        return getattr(self._module, attribute)


def _hide_built_in_btree():
    """Some builds of the interpreter have a `btree`, which would be found before the stand-in."""
    folders = sys.path[:]
    sys.path[:] = [".frozen"]
    try:
        __import__("btree")
        sys.modules["btree"] = _LateModule("btree")
    except ImportError:
        pass
    finally:
        sys.path[:] = folders


def _replace_modules():
    folders = sys.path[:]
    sys.path[:] = [".frozen", "/rom"]  # Otherwise each import would first search the flash, whose driver is slow.
    import asyncio  # first, since its C part needs the interpreter's own clock

    from . import clock, errors, interpreter, new_files, packing, polling, sockets, stack, system, system_os, threads

    asyncio.sleep, asyncio.sleep_ms = stack.check_before(asyncio.sleep), stack.check_before(asyncio.sleep_ms)
    if settings["positional_only"] or settings["names_queue"]:
        from . import tasks_by_release

        tasks_by_release.adapt()
    _hide_built_in_btree()
    builtins.open = new_files.open_file
    sys.modules["errno"] = sys.modules["uerrno"] = errors
    if chip["has_match_spans"]:  # before `struct` is replaced, since it needs the interpreter's sizes
        from . import patterns

        sys.modules["re"] = sys.modules["ure"] = patterns
    for name, module in (("time", clock), ("socket", sockets), ("os", system_os), ("sys", system), ("select", polling)):
        sys.modules[name] = sys.modules["u" + name] = module
    sys.modules["micropython"], sys.modules["lwip"] = interpreter, sockets
    sys.modules["struct"] = sys.modules["ustruct"] = packing
    if settings["has_tls"]:
        from . import broker_tls

        sys.modules["tls"] = broker_tls
    else:
        from . import plain_tls

        sys.modules["tls"] = plain_tls
    import machine

    if settings["has_espnow"]:  # compiling it later would take memory that the program may need by then
        import espnow  # noqa: F401
    sys.modules["umachine"], sys.modules["_thread"] = machine, threads
    sys.path[:] = folders


def run(names):
    """Runs boot.py and main.py. Timers, threads and interrupts go on afterwards, as they do at a board's prompt."""
    gc.collect()
    from . import heap

    heap.load_compactly(_replace_modules)
    builtins.__build_class__ = _build_class
    for name in chip["boot_imports"]:
        names[name] = __import__(name)
    if "vfs" in chip["boot_imports"]:  # with which it has mounted this
        names["bdev"] = brownout_rom.flash.filesystem
    if not settings["watched"]:
        _run_program(names)
        return
    from .watch import Watch

    watch = Watch(names)
    try:
        _run_program(names)
    finally:
        watch.note_end_of_program()


def _run_program(names):
    from . import heap, stack, timers

    heap.divide()
    if stepped:
        stepped.start_clock()
    try:
        stack.call_with_stack(chip["stack_bytes"], brownout_rom.run, names)
    except Exception as error:
        if not timers.are_running():
            raise
        sys.print_exception(error)
    if _has_work_left():
        print("MicroPython %s; %s" % (sys.modules["os"].uname().version, MACHINE))
    while _has_work_left():
        host_time.sleep_ms(20)


def _has_work_left():
    import machine

    from . import threads, timers

    return timers.are_running() or threads.running or machine.has_pin_handlers()
