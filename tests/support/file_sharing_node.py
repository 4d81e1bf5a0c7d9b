"""A Maelstrom node that keeps its data in the file argv[1], shared by all. With argv[2] it sends heartbeats."""

import fcntl
import json
import sys
from pathlib import Path


def serve(state, body):
    kind, key = body["type"], str(body.get("key"))
    if kind == "read" and "key" not in body:
        return {"value": state.get("total", 0), "messages": state.get("messages", [])}
    if kind in ("read", "cas") and key not in state:
        return {"type": "error", "code": 20}
    if kind == "cas" and state[key] != body["from"]:
        return {"type": "error", "code": 22}
    if kind in ("write", "cas"):
        state[key] = body.get("value", body.get("to"))
    elif kind == "add":
        state["total"] = state.get("total", 0) + body["delta"]
    elif kind == "broadcast":
        state.setdefault("messages", []).append(body["message"])
    elif kind == "txn":
        for step in body["txn"]:
            elements = state.setdefault(str(step[1]), [])
            elements += [step[2]] if step[0] == "append" else []
            step[2] = list(elements) if step[0] == "r" else step[2]
    return {"value": state.get(key), "txn": body.get("txn"), "echo": body.get("echo")}


for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    if request["type"] == "heartbeat":
        continue
    with Path(sys.argv[1]).open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        shared = json.loads(file.read() or "{}")
        answer = {"type": f"{request['type']}_ok", **serve(shared, request), "in_reply_to": request["msg_id"]}
        file.truncate(0)
        json.dump(shared, file)
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": answer}), flush=True)
    for node in ("n0", "n1", "n2") if sys.argv[2:] else ():
        print(json.dumps({"src": message["dest"], "dest": node, "body": {"type": "heartbeat"}}), flush=True)
