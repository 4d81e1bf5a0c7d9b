"""The firmware's exceptions. None of them may escape from `Node.receive`."""


class BrownoutError(Exception):
    """Base of every error that the firmware raises on purpose."""


class MessageError(BrownoutError):
    """Received bytes are not a valid message of the schema. The text names the field or offset."""


class ConfigError(BrownoutError):
    """A board's configuration is invalid. The text names the key and the allowed values."""


class JournalError(BrownoutError):
    """The journal cannot be read or written: its region is full or damaged, or the supply is too weak."""
