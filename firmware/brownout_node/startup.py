"""Builds a board's event loop from its config.json: `boot(document, port).run()`.

The board then drops this module, and every function that is marked `@boot_only`. So no second loop can be built.
"""

import gc
import select
import sys
import time

from .core import boot_code, const, schema
from .core.boot_code import boot_only
from .core.errors import JournalError
from .core.options import Options
from .replica import UNSTEADY_MS
from .shell import AMPLE_HEAP_BYTES, MIN_GC_THRESHOLD, Shell, shut_down
from .storage.journal import Journal
from .telemetry import Telemetry

# A Pico that catches up after a boot emits many events before the host acknowledges any.
_LARGE_RING_BYTES = const(24 * 1024)
_LARGE_CACHE_ROWS = const(32)  # as in core/table.py
_GENTLE_BACKOFF_DIVISOR = const(8)  # the pause before reconnecting stays near an eighth of the outage so far


def boot(document, port, on_healthy=None):
    """Returns the started Shell of the board that `document` (config.json) describes."""
    try:
        shell = load(document, port, on_healthy)
        _drop_boot_code()  # before the start, which measures the free heap
        start(shell)
        boot_only(boot_only)
        _drop_boot_code()
        _unload("brownout_node.core.boot_code")
        _unload("brownout_node.startup")
    except BaseException:
        shut_down(port, None)
        raise
    return shell


@boot_only
def load(document, port, on_healthy=None):
    """Creates the Shell with its transports, journal and node."""
    gc.collect()
    gc.threshold(MIN_GC_THRESHOLD)
    port.prepare(document)
    config = _load_config(document)
    shell = Shell(config, port, on_healthy)
    if config.routes is not None or "serial" in (config.telemetry, config.mesh):  # otherwise the cable is unused
        from .transport import serial

        shell.serial = serial
        shell.link = serial.SerialLink(port.console(), shell.on_frame, shell.run_step, config.board)
        shell.link.max_pending_bytes = config.queue_bytes
    elif port.name == "esp32":
        port.forget_console()
    publish = None
    if config.mqtt is not None:
        shell.mqtt = _create_mqtt_client(shell)
        publish = shell.publish_events
    shell.telemetry = Telemetry(shell.link, publish, config.telemetry == "serial")
    shell.max_step_bytes = config.queue_bytes // 2
    if shell.mqtt is not None and port.memory is not None and not port.memory.HAS_PSRAM:
        shell.guard = port.memory.MemoryGuard(shell)
    _begin_node(shell)
    if "brownout_steps" in config.options:
        from .follower import follow

        follow(shell)
    if shell.mqtt is not None:
        shell.mqtt.below = shell.node.random("transport").below
    shell.sender_ids = {b"host": schema.HOST}
    if config.mesh == "serial" or config.routes is not None:  # otherwise no board's message comes over the cable
        for name, board in config.boards.items():
            shell.sender_ids[name.encode()] = board
    return shell


def start(shell):
    """Takes the boot's first step and starts the jobs."""
    shell.run_step()
    port = shell.port
    free_bytes = shell.collect_garbage()
    spare_bytes = _LARGE_RING_BYTES if port.name == "rp2" else AMPLE_HEAP_BYTES  # a Pico has about 96 KiB free
    if free_bytes > AMPLE_HEAP_BYTES + spare_bytes and (port.memory is None or port.memory.HAS_PSRAM):
        shell.telemetry.room = _LARGE_RING_BYTES
    shell.telemetry.room = shell.config.ring_bytes or shell.telemetry.room
    if port.memory is not None:
        port.memory.start(shell)
    shell.poller = select.poll()
    jobs = [shell.tick_job()]
    if shell.mqtt is not None:
        from .transport import uplink

        jobs += [uplink.keep(shell), shell.mqtt.keep(shell.poller)]
    shell.jobs = [[next(job) + shell.now(), job] for job in jobs]


@boot_only
def _load_config(document):
    # Returns a Config's attributes in a plain object, and unloads config.py: it is needed once and takes 7 KB of heap.
    from .core.config import Config

    config = Config(document)
    options = Options()
    for name in config.__dict__:
        setattr(options, name, getattr(config, name))
    _unload("brownout_node.core.config")
    document.clear()
    return options


@boot_only
def _create_mqtt_client(shell):
    from .transport import mqtt, uplink  # noqa: F401 - loaded while the heap is still in one piece

    config = shell.config
    prefix = config.bed + "/"
    topics = [(prefix + "g/+/" + config.name, 0), (prefix + "g/+/all", 0), (prefix + "cmd/" + config.name, 1)]
    if config.is_voter:
        topics.append((prefix + "g/+/voters", 0))
    will = (prefix + "up/" + config.name, b"0")
    # Its random numbers come from the node, which does not exist yet.
    arguments = (config.mqtt, config.name, will, topics, shell.on_message, shell.run_step, shell.on_connected, None)
    if config.routes is None:
        client = mqtt.MqttClient(*arguments)
    else:
        from .transport import routes

        client = routes.client(shell, arguments)
    client.max_segments = shell.port.max_segments
    client.max_queued_bytes = config.queue_bytes
    client.window_size = config.mqtt_window
    if config.catch_up_early:
        client.backoff_divisor = _GENTLE_BACKOFF_DIVISOR
    if config.tls_in_heap or (config.mqtt["tls"] is not None and shell.port.name == "rp2"):
        from .transport.trust import TlsRoom

        client.tls_room = TlsRoom()
    return client


@boot_only
def _begin_node(shell):
    config = shell.config
    index = None
    if 0 < config.cached_rows < _LARGE_CACHE_ROWS:  # a board with more room keeps the faster dictionary
        from .storage.compact_index import CompactIndex

        index = CompactIndex()
    shell.journal = journal = Journal(shell.port.flash_region(), config.journal_blocks, index)
    shell.append = journal.append
    if config.flight:
        from .core.recorder import RecordedNode as Node
    else:
        from .core.node import Node
    waited_ms = 0
    while True:
        try:
            journal.open()
            node = Node(config, journal, _describe_boot(shell.port), shell.port.entropy())
            break
        except JournalError as error:  # bad reads on a weak supply do not mean that the journal is lost
            if not waited_ms:
                print("brownout:", error)
            time.sleep_ms(UNSTEADY_MS)
            waited_ms += UNSTEADY_MS
    shell.begin(node, waited_ms)


@boot_only
def _describe_boot(port):
    from .inventory import firmware_hash

    implementation = "%s %s%s" % (sys.implementation[0], sys.platform, getattr(port, "clock", ""))
    return implementation, sys.version.split("; ")[-1][:64], firmware_hash(), port.reset_cause()[:64]


def _unload(module_name):
    del sys.modules[module_name]
    package_name, name = module_name.rsplit(".", 1)
    delattr(sys.modules[package_name], name)


def _drop_boot_code():
    for name in sys.modules:
        if name.startswith("brownout_node."):
            _drop_marked_functions(sys.modules[name])
    boot_code.functions.clear()


def _drop_marked_functions(owner):
    # Each is set to None: with `del`, MicroPython would leave it in its class's table, where the collector sees it.
    for name, value in owner.__dict__.items():
        if value in boot_code.functions:
            setattr(owner, name, None)
        elif isinstance(value, type) and not isinstance(owner, type):
            _drop_marked_functions(value)
