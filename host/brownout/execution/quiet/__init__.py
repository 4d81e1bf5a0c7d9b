"""Quiet heals: the clients fall silent when a fault ends, until the boards agree."""
