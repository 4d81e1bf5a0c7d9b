"""With this folder on PYTHONPATH, the daemon of a virtual lab or a mock bench logs what it really switches."""

import sys

if "brownout_virtual.lab" in sys.orig_argv:
    import switch_witness

    switch_witness.watch_lab()
