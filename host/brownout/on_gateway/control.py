#!/usr/bin/env -S python3 -IS
"""The control command: passes its arguments to the lab it is installed in, and prints the answer, one line of JSON.

Installed as <lab>/bin/labctl, and as bin/linkctl in a gateway's links folder. `labctl help` lists the commands. Exit
codes: 0 done, 1 refused, 2 no such command, 4 no lab. Must start fast, so it imports only built-in modules. Must not
know any of the commands itself.
"""

import sys
from _socket import AF_UNIX, SHUT_WR, SOCK_STREAM, socket
from posix import chdir, getcwd, write

NAME = __file__.rpartition("/")[2]  # labctl in a lab, linkctl on a gateway
STARTED_BY = {"labctl": "brownout lab up", "linkctl": "systemctl --user start brownout-links"}


def ask(arguments: list[str]) -> tuple[int, str]:
    connection = socket(AF_UNIX, SOCK_STREAM)
    try:
        # Uses a relative path, because a socket address is limited to 108 bytes and the folder's path may be longer.
        chdir((__file__.rpartition("/")[0] or ".") + "/..")
        connection.connect("control.sock")
    except OSError as error:
        advice = STARTED_BY.get(NAME, STARTED_BY["labctl"])
        return 4, f"{NAME}: nothing runs in {getcwd()} ({error}): start it with `{advice}`\n"
    answer = b""
    try:
        connection.sendall("\0".join(arguments).encode("utf-8", "surrogateescape"))
        connection.shutdown(SHUT_WR)
        while data := connection.recv(65536):
            answer += data
    except OSError:
        answer = b""  # the lab ended in the middle of its answer
    code, _, text = answer.partition(b"\n")
    if not code:
        return 4, f"{NAME}: the server in {getcwd()} ended before it answered; did it crash, or its host restart?\n"
    return int(code), text.decode("utf-8", "surrogateescape")


def main() -> int:
    code, text = ask(sys.argv[1:])
    data = text.encode("utf-8", "surrogateescape")
    while data:
        data = data[write(2 if code else 1, data) :]
    return code


if __name__ == "__main__":
    sys.exit(main())
