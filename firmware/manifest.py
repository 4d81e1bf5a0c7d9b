# ruff: noqa: F821 - makemanifest.py supplies these names
# The modules to freeze into a MicroPython build: `make FROZEN_MANIFEST=.../firmware/manifest.py`.
# Frozen code runs from flash, which saves the heap (about 75 KB) that the same files take when loaded from files.
# This manifest is for ESP32 boards; RP2 boards use frozen/rp2/manifest.py, and Linux frozen/unix/manifest.py.
# Packages from micropython-lib are required by name. umqtt and a CBOR package are left out on purpose: see
# transport/mqtt.py and core/codec.py.
import os
import runpy

release = runpy.run_path("frozen/release.py")
metadata(description="Brownout: replicas that gossip and vote", version=release["version"]("."))

options.defaults(board=True)
if options.board:
    include("$(PORT_DIR)/boards/manifest.py")
require("ssl")  # for brokers that use TLS

beside = "." if os.path.isdir("brownout_node") else "../.."  # pip installs the package next to brownout
package("brownout_node", base_path=beside, opt=3)
module("boot.py", opt=3)
module("main.py", opt=3)
made = release["write_module"](".", os.path.join(beside, "brownout_node"))
module(release["NAME"], base_path=made, opt=3)
package("brownout_node", base_path=made, opt=3)  # the protocols, collected from their own folders
