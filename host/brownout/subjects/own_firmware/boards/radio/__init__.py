"""The links between virtual boards that run a user's project: Wi-Fi networks, ESP-NOW, UDP and TCP.

The stand-ins in rom/lib hand everything to the lab, which passes it on under the link rules of its proxy. No address
that a program gives is ever handed to the host's network.
"""
