"""A client that asks its board's Sentinel for the master, as Redis's own client libraries do."""

import socket


def put(address, key, value):
    call(find_master(address), 6379, "SET", key, value)


def get(address, key):
    return call(find_master(address), 6379, "GET", key)


def find_master(address):
    return call(address, 26379, "SENTINEL", "get-master-addr-by-name", "main")[0]


def call(address, port, *words):
    with socket.create_connection((address, port)) as connection, connection.makefile("rb") as replies:
        connection.sendall(f"{' '.join(words)}\r\n".encode())
        return read_reply(replies)


def read_reply(replies):
    line = replies.readline().decode().rstrip()
    if line[:1] == "*":
        return [read_reply(replies) for _ in range(int(line[1:]))]
    if line[:1] == "$":
        return None if line == "$-1" else replies.readline().decode().rstrip()
    if line[:1] != "+":
        raise OSError(line or "the connection was closed")
    return line[1:]
