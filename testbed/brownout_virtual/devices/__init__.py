"""The former place of brownout.on_gateway.devices, from which its modules still import."""

from brownout.on_gateway.devices import __path__ as __path__
