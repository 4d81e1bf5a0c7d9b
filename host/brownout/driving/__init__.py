"""Lets Python code drive a run, step by step: `brownout.Lab`, and with it the pytest fixture `lab`.

    lab.py           what the user calls; requests.py has what `send` and `load` return
    driver.py        takes its steps, and waits
    failures.py      explains a failure
    handover.py      passes control between the user's code and the run
    session.py       an ordinary session whose campaign lasts until the user's code is done
    script.py        carries out each call as one moment of a script, and remembers it
    client_script.py the same for requests and load
    campaigns.py     the campaign with which such a run begins
    replicas.py      what is particular to boards that serve clients; state_fetch.py gets their whole state
    own_firmware.py  what is particular to unchanged firmware; consoles.py keeps what it has printed

Must not apply a fault, send a request or judge by itself.
"""
