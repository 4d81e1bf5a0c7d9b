"""A Bluetooth radio with no other device in reach."""

from stock import Inert

FLAG_READ, FLAG_WRITE_NO_RESPONSE, FLAG_WRITE, FLAG_NOTIFY, FLAG_INDICATE = 2, 4, 8, 16, 32


def UUID(value):
    """Its bytes, the lowest first, as a board's UUID gives them."""
    if isinstance(value, str):
        return int(value.replace("-", ""), 16).to_bytes(16, "little")
    return value.to_bytes(2, "little") if isinstance(value, int) else value


class BLE(Inert):
    def gatts_register_services(self, services):
        return [range(len(characteristics)) for _uuid, characteristics in services]
