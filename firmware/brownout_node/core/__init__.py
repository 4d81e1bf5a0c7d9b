"""Replicas: the protocols, and what these stand on. Must be pure.

A protocol that boards load only if they are told to has a folder of its own, ../../protocols/NAME. Boards have its
modules here; a host's Python looks for them there.

The comment `# native` or `# viper` above a function, anywhere in the firmware, makes the build compile that function to
machine code for boards whose model names an `architecture`, such as the Pico. Everywhere else it is only a comment.
"""

try:
    from micropython import const  # a number that the compiler puts wherever its name stands
except ImportError:  # a host's Python
    const = int

if isinstance(__path__, list):  # a host's
    from pathlib import Path

    for _place in ("protocols", "brownout/_firmware/protocols"):  # in the sources, and as pip installs it
        __path__ += map(str, sorted(Path(__path__[0]).parent.parent.glob(_place + "/[a-z]*")))
