# ruff: noqa: F821 - makemanifest.py supplies these names
# For Linux computers such as a Raspberry Pi: ../../manifest.py, plus the modules of MicroPython's standard variant.
include("../../manifest.py", board=False)
include("$(PORT_DIR)/variants/standard/manifest.py")
