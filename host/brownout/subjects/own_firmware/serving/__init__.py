"""What makes an application with [under_test.requests] a replica with clients.

Clients, models, heals and checks are those of protocols. This folder has only what joins them to an application:

    operations.py   its operations, as the clients know them
    campaign.py     the tables of its campaign that describe the load
    channel.py      from a request to a line or a message, and from those to an answer
    opening.py      the requests that come before the load
    returns.py      when a board owes answers again after a boot or an outage
    heals.py        when a heal is over
    injectors.py    faults that take the clients into account
    session.py      the run
"""
