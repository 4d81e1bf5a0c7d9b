"""ESP-NOW with no peer in reach."""

from stock import Inert, clock

MAX_DATA_LEN, ADDR_LEN, KEY_LEN = 250, 6, 16


class ESPNow(Inert):
    def recv(self, timeout_ms=None):
        clock.sleep_ms(300000 if timeout_ms is None or timeout_ms < 0 else timeout_ms)
        return None, None

    irecv = recv
