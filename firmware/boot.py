"""Runs first on a board. Keeps ESP-IDF's log off the cable, which also carries frames. Must not fail or take long."""

try:
    import esp  # type: ignore[import-not-found,unused-ignore]  # only an ESP32 has it

    esp.osdebug(0, esp.LOG_NONE)  # osdebug(None) is the default, which still prints errors
except ImportError:
    pass
