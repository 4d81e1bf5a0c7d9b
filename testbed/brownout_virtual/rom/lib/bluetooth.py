"""A Bluetooth radio with no other device in reach."""

from stock import Inert, settings

FLAG_READ, FLAG_WRITE_NO_RESPONSE, FLAG_WRITE, FLAG_NOTIFY, FLAG_INDICATE = 2, 4, 8, 16, 32
# All objects of the class BLE stand for the same radio.
_options = {"mac": (0, bytes.fromhex(settings["unique_id"])[-6:]), "gap_name": b"MPY"}
_values_by_handle = {}


def UUID(value):
    """Its bytes, the lowest first, as a board's UUID gives them."""
    if isinstance(value, str):
        return int(value.replace("-", ""), 16).to_bytes(16, "little")
    return value.to_bytes(2, "little") if isinstance(value, int) else value


class BLE(Inert):
    _is_active = False

    def active(self, on=None):
        if on is not None:
            BLE._is_active = bool(on)
        return BLE._is_active

    def config(self, name=None, **options):
        _options.update(options)
        return name and _options.get(name, 0)

    def gatts_register_services(self, services):
        """Each characteristic gets a handle, and so does each of its descriptors."""
        handles, first = [], 1
        for _uuid, characteristics in services:
            count = sum(1 + (len(entry[2] or ()) if len(entry) > 2 else 0) for entry in characteristics)
            handles.append(tuple(range(first, first + count)))
            first += count
        return tuple(handles)

    def gatts_read(self, handle):
        return _values_by_handle.get(handle, b"")

    def gatts_write(self, handle, data, send_update=False):
        _values_by_handle[handle] = bytes(memoryview(data))
