"""The adversary: it watches simulated boards, and strikes when one does something rare. It knows no protocol by name.

    tactics.py    which means one seed uses, and how eagerly
    setting.py    the boards, options and first requests with which that seed begins
    clocks.py     which of the campaign's faults of clocks it has
    cues.py       what boards do, and how rare each thing is
    strategy.py   when to strike, and at which board
    chase.py      one way to decide that: count the steps of whichever board takes the lead
    blows.py      what exactly to do then
    past.py       which old messages and requests reach a board again
    requests.py   which requests clients make
    moves.py      carries that out, and records it as faults and operations
    attack.py     runs all this for one seed
    applications/ the same for a MicroPython application, which is seen and struck only from outside

The record is an ordinary campaign. With the same seed it gives the same run without the adversary, so it can be read,
run and shrunk like any other.
"""
