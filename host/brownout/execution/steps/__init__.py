"""Replays a campaign's steps on boards, in the same way on every rig.

injector.py  the steps' place in a run: their power cuts, the release of the boards, and then the campaign's faults
leader.py    carries out each step, and keeps the boards' time
post.py      holds the messages that boards have sent
unnamed.py   decides what becomes of those that no step names
staleness.py notices that the code has changed since the steps were written
orders.py    talks to the firmware's follower.py
clients.py   makes the steps' requests
"""
