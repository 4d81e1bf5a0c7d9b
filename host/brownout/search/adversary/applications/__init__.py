"""The adversary's attack on a MicroPython application. Cues and requests are found as for a protocol.

    watch.py      turns what the boards show into cues
    moves.py      adds faults, inputs and requests to the running campaign, which is their record
    blows.py      which fault hits which boards, and for how long
    clients.py    which requests and inputs come with that
    strategy.py   when to strike
    attack.py     runs all this for one seed

A step of an application costs ten times as much as one of a protocol, and its timeouts are unknown. So an attack has a
few rounds of up to three blows, and never waits long for a cue.
"""
