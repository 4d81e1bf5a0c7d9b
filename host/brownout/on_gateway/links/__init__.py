"""The link proxy, for gateways and the virtual lab. Needs only Python 3.9 and its standard library."""
