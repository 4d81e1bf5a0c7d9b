"""The quick loop: it searches a user's protocol without the simulator's harness, and goes on from rare states.

    cluster.py    boards that are called directly; clients.py has their clients, and snapshots.py copies them
    links.py      which of their messages arrive
    paths.py      makes a protocol report the path that each step takes through its code
    relations.py  says how a board's state relates to that of the others
    moments.py    notes when those were rare, in the archives of archive.py, and goes back there
    rollouts.py   makes short runs with random faults, mostly from such a moment
    large.py      makes some of those large; chances.py has the probabilities of all
    endings.py    ends each with what the boards owe; rules.py applies the checks
    steps.py      writes a suspect run as a campaign; shortening.py leaves out what that does not need
    needs.py      names the kinds of fault that are left in it
    search.py     does all that for one seed

It only raises suspicions. The verdict is that of the ordinary simulator on that campaign.
"""
