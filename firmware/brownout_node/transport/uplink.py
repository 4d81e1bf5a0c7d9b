"""Keeps a board on its Wi-Fi, and restarts the radio or the board if the broker stays out of reach.

Loaded only by boards with MQTT. Must not send or receive: mqtt.py keeps the connection itself.
"""

from ..core import const
from ..core.errors import MessageError

_CHECK_INTERVAL_MS = const(2000)
_NO_MEMORY_ERRNOS = (12, 105)  # ENOMEM, ENOBUFS: socket errors for lack of memory
_MAX_MEMORY_ERRORS = const(3)  # the board restarts after this many checks in a row find such an error
# A radio can stay associated and pass no packets. After this long without the broker it is restarted, then the board.
_RADIO_RESTART_MS = const(90000)
_BOARD_RESTART_MS = const(300000)


def keep(shell):
    """A job that runs for ever; see shell.py."""
    mqtt, guard = shell.mqtt, shell.guard
    printed_error = None
    memory_error_count = 0
    last_contact_ms = 0  # when the broker last answered, or the board had no network
    is_radio_restarted = False
    while True:
        failure = None
        try:
            was_down = False
            for wait_ms in shell.port.join(shell.config):
                was_down = True
                yield wait_ms
            if was_down:
                mqtt.has_just_joined = True
                shell.wake_broker()
        except OSError as error:  # not fatal: without a network, the other boards merely do not hear this one
            failure = error
        yield _CHECK_INTERVAL_MS
        if mqtt.connected or isinstance(mqtt.error, MessageError):
            last_contact_ms, is_radio_restarted = shell.now(), False
        elif shell.config.wifi is None or (failure is not None and not is_radio_restarted):
            last_contact_ms = shell.now()
        elif shell.now() - last_contact_ms >= (_BOARD_RESTART_MS if is_radio_restarted else _RADIO_RESTART_MS) or (
            guard and not is_radio_restarted and guard.is_congested()
        ):
            _restart(shell, is_radio_restarted, shell.now() - last_contact_ms)
            if is_radio_restarted:
                last_contact_ms = shell.now()
            is_radio_restarted = True
        failure = None if mqtt.connected else failure or mqtt.error
        if failure is not None and str(failure) != printed_error:
            shell.print_to_console("no broker: %s" % failure)
        printed_error = None if failure is None else str(failure)
        memory_error_count = memory_error_count + 1 if getattr(failure, "errno", 0) in _NO_MEMORY_ERRNOS else 0
        if memory_error_count == _MAX_MEMORY_ERRORS:
            raise shell.report_no_socket_memory()


def _restart(shell, is_radio_restarted, silent_ms):
    # A board that can reach its peers by cable is still useful, so it only ever restarts its radio.
    routes = shell.config.routes
    has_cable_route = shell.config.mesh == "serial" or (routes is not None and routes[-1][0] == "serial")
    component = "board" if is_radio_restarted and not has_cable_route else "radio"
    shell.print_to_console("no broker for %d s: restarting the %s" % (silent_ms // 1000, component))
    if component == "board":
        shell.flush_cable_output()
        shell.port.restart_for_broker()
    shell.port.stop_radio()  # the next join() starts it
