"""An existing server, such as etcd, as the subject of a campaign. It is started by a script, and judged by its clients.

subject.py     what the rest of Brownout asks          campaign.py    the table [server]
testbed.py     the boards of a run                     session.py     the steps of a run that differ for servers
namespaces.py  virtual boards                          pis.py         Raspberry Pis
agent.py       runs on each board, beside the server   board.py       the host's end of that agent
caller.py      calls the user's client                 clients.py     the host's end of that, and the load
links.py       link faults, by nftables                catch_up.py, check_final_values.py    a figure, and a check
"""
