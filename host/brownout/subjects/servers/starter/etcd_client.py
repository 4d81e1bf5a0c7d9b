"""A client for etcd's HTTP interface. Several threads call it at once. An exception means "may have happened"."""

import json
from base64 import b64decode, b64encode
from urllib.request import ProxyHandler, build_opener

SERIALIZABLE = False  # True lets each server answer reads from its own copy, which may be stale
OPENER = build_opener(ProxyHandler({}))  # asks the servers directly, whatever http_proxy says


def put(address, key, value):
    call(address, "kv/put", {"key": encode(key), "value": encode(value)})


def get(address, key):
    """Returns None for a missing key."""
    entries = call(address, "kv/range", {"key": encode(key), "serializable": SERIALIZABLE}).get("kvs")
    return b64decode(entries[0].get("value", "")).decode() if entries else None


def cas(address, key, expected, value):
    """Writes the value if the key holds `expected`, which is None for a missing key. Returns whether it did."""
    condition = (
        {"target": "VERSION", "version": 0} if expected is None else {"target": "VALUE", "value": encode(expected)}
    )
    write = {"request_put": {"key": encode(key), "value": encode(value)}}
    answer = call(address, "kv/txn", {"compare": [{"key": encode(key), **condition}], "success": [write]})
    return answer.get("succeeded", False)


def is_leader(address):
    status = call(address, "maintenance/status", {})
    return status.get("leader") == status["header"]["member_id"]


def call(address, path, request):
    with OPENER.open(f"http://{address}:2379/v3/{path}", json.dumps(request).encode()) as response:
        return json.load(response)


def encode(text):
    return b64encode(text.encode()).decode()
