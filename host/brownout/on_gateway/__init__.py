"""The code that `brownout rig setup-gateway` installs on a gateway: programs for Python 3.9, and the link proxy."""
