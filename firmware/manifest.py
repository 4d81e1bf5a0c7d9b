# ruff: noqa: F821 - makemanifest.py supplies these names
# What a build of MicroPython freezes for a board, as `make FROZEN_MANIFEST=.../firmware/manifest.py` wants it.
# Frozen code runs from flash: it costs none of the heap (about 75 KB) that the same files cost from the file system.
# This one is for ESP32 boards; RP2 boards take frozen/rp2/manifest.py, Linux computers frozen/unix/manifest.py.
# What comes from micropython-lib is required by name. umqtt and a CBOR package are not here: transport/mqtt.py and
# core/codec.py say why.
import os
import runpy

release = runpy.run_path("frozen/release.py")
metadata(description="Brownout: replicas that gossip and vote", version=release["version"]("."))

options.defaults(board=True)
if options.board:
    include("$(PORT_DIR)/boards/manifest.py")
require("ssl")  # for brokers that speak TLS

beside = "." if os.path.isdir("brownout_node") else "../.."  # as pip installs it, the package lies beside brownout
package("brownout_node", base_path=beside, opt=3)
module("boot.py", opt=3)
module("main.py", opt=3)
made = release["write_module"](".", os.path.join(beside, "brownout_node"))
module(release["NAME"], base_path=made, opt=3)
package("brownout_node", base_path=made, opt=3)  # protocols, which lie in folders of their own
