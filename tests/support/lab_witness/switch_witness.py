"""Logs when links and power really change, in the process that changes them and by the machine's monotonic clock.

Each line of `switches.log` is `TIME_NS WHAT BOARD`. WHAT is `link`, `supply` or `stop`.
"""

import dataclasses
import os
import runpy
import socket
import sys
import threading
import time
from pathlib import Path

FOLDER_VARIABLE = "WITNESS_FOLDER"
NETLINK_NETFILTER, NFTABLES_GROUP, TRAFFIC_CONTROL_GROUP = 12, 1 << 6, 1 << 3


def log(what, board="-"):
    line = f"{time.monotonic_ns()} {what} {board}\n"
    with Path(os.environ[FOLDER_VARIABLE], "switches.log").open("a") as file:
        file.write(line)


def log_calls(owner, method_name, what, is_change=lambda *_arguments: True):
    method = getattr(owner, method_name)

    def call_and_log(self, *arguments, **options):
        should_log = is_change(self, *arguments)
        result = method(self, *arguments, **options)
        if should_log:
            log(what, getattr(self, "name", "-"))
        return result

    setattr(owner, method_name, call_and_log)


def watch_proxy():
    from brownout.on_gateway.links.proxy import LinkProxy

    for method_name in ("apply", "clear", "cut_from_site", "reconnect_to_site"):
        log_calls(LinkProxy, method_name, "link")


def watch_lab():
    from brownout.labs.bench import links_service
    from brownout.labs.components.chip import Chip
    from brownout_virtual.bench.air import Air

    watch_proxy()
    log_calls(Chip, "pull", "stop", lambda chip: chip.on)
    log_calls(Chip, "set_supply", "supply")
    log_calls(Air, "run", "link", lambda _air, words: {"enable", "disable", "ADD_MAC", "DEL_MAC"} & set(words))

    # A bench's proxy is a process of its own on the gateway, which this file therefore has to start.
    describe_service = links_service.proxy_service

    def describe_watched_service(folder, python):
        service = describe_service(folder, python)
        argv = (*service.argv[:2], __file__, os.environ[FOLDER_VARIABLE], *service.argv[2:])
        return dataclasses.replace(service, argv=argv)

    links_service.proxy_service = describe_watched_service


def watch_kernel(protocol, group):
    """The kernel announces each change that `nft` or `tc` makes in this network namespace."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as announcements:
        announcements.bind((0, group))
        while announcements.recv(65536):
            log("link")


def run_proxy_of_bench():
    os.environ[FOLDER_VARIABLE], *sys.argv = sys.argv[1:]
    sys.path.insert(0, sys.argv[0])
    watch_proxy()
    for source in ((NETLINK_NETFILTER, NFTABLES_GROUP), (socket.NETLINK_ROUTE, TRAFFIC_CONTROL_GROUP)):
        threading.Thread(target=watch_kernel, args=source, daemon=True).start()
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    run_proxy_of_bench()
