"""Reruns the boards of a recorded run in this process, from their recorded inputs. See docs/guides/replay.md.

Must not need a rig, and must not judge a protocol's behaviour; the checkers do that.
"""
