"""A Bluetooth radio with no other device in reach."""

from stock import Inert

FLAG_READ, FLAG_WRITE_NO_RESPONSE, FLAG_WRITE, FLAG_NOTIFY, FLAG_INDICATE = 2, 4, 8, 16, 32


def UUID(value):
    return value.to_bytes(2, "little") if isinstance(value, int) else value


class BLE(Inert):
    def gatts_register_services(self, services):
        return [range(len(characteristics)) for _uuid, characteristics in services]
