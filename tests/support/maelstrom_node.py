#!/usr/bin/env python3
"""A node of Maelstrom's protocol. Words of its command say what it does wrong, if anything.

It keeps values in the service lin-kv, and gives numbers that hold how often it was started, which its disk tells. It
floods broadcasts, keeps transactions to itself, and lets n0 keep all logs.
"""

import json
import sys
from pathlib import Path

WRONG = sys.argv[1:]
starts = Path("starts")
if "forgets" not in WRONG:
    starts.write_text(starts.read_text() + "." if starts.exists() else ".")
life = len(starts.read_text()) if starts.exists() else 0
me, asked, seen = "", {}, {}
neighbours, messages, logs, committed = [], [], {}, {}


def say(target: str, kind: str, **body: object) -> None:
    print(json.dumps({"src": me, "dest": target, "body": {"type": kind, **body}}), flush=True)


def of_logs(kind: str, body: dict) -> dict:
    if kind == "send":
        logs.setdefault(body["key"], []).append(body["msg"])
        return {"offset": 2 * len(logs[body["key"]])}
    if kind == "poll":
        pairs = {key: [[2 * at, one] for at, one in enumerate(logs.get(key, []), 1)] for key in body["offsets"]}
        return {"msgs": {key: [one for one in pairs[key] if one[0] >= at][:5] for key, at in body["offsets"].items()}}
    if kind == "commit_offsets":
        assert body["offsets"] and all(at <= 2 * len(logs[key]) for key, at in body["offsets"].items())
        committed.update(body["offsets"])
        return {}
    return {"offsets": {key: committed[key] for key in body["keys"] if key in committed}}


def step(function: str, key: int, value: object) -> list:
    if function == "w":
        seen[key] = value
    return [function, key, seen.get(key)]


for count, line in enumerate(sys.stdin, 1):
    message = json.loads(line)
    client, body = message["src"], message["body"]
    number, kind = body.pop("msg_id", None), body.pop("type")
    if kind == "init":
        me = body["node_id"]
        if "waits" in WRONG:
            continue
        if "babbles" in WRONG:
            print("ready")
            say("c0", "init_ok", in_reply_to=[1])
            say("nobody", "\ud800")
        say(client, "init_ok", in_reply_to=number)
    elif kind == "generate":
        say(client, "generate_ok", in_reply_to=number, id=[me, life, count])
    elif kind == "topology":
        neighbours = body["topology"][me]
        say(client, "topology_ok", in_reply_to=number)
    elif kind == "broadcast":
        messages.append(body["message"])
        for other in set(neighbours) - {client}:
            say(other, kind, **body)
        if number is not None:
            say(client, "broadcast_ok", in_reply_to=number)
    elif kind == "read" and "key" not in body:
        say(client, "read_ok", in_reply_to=number, messages=messages)
    elif kind == "txn" and "refuses" in WRONG and count == 5:
        say(client, "error", in_reply_to=number, code=11)
    elif kind == "txn":
        say(client, "txn_ok", in_reply_to=number, txn=[step(*one) for one in body["txn"]])
    elif kind in ("send", "poll", "commit_offsets", "list_committed_offsets"):
        if me == "n0" or "alone" in WRONG:
            say(client, f"{kind}_ok", in_reply_to=number, **of_logs(kind, body))
        else:
            asked[count] = client, number, None
            say("n0", kind, msg_id=count, **body)
    elif kind == "read" and "caches" in WRONG and body["key"] in seen:
        say(client, "read_ok", in_reply_to=number, value=seen[body["key"]])
    elif "in_reply_to" in body:
        client, number, key = asked.pop(body.pop("in_reply_to"))
        if kind == "read_ok":
            seen[key] = body["value"]
        say(client, kind, in_reply_to=number, **body)
    elif "ends" in WRONG and count > 9:
        sys.exit("no more, thank you")
    else:
        asked[count] = client, number, body["key"]
        say("lin-kv", kind, msg_id=count, **body)
