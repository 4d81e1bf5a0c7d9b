"""A set whose boards copy each other's additions, and note how many they have. It notes that too early."""

import json
import sys

BEAT_MS = 200


def out(**effect):
    print(json.dumps(effect))


def store(values):
    disk.update(values)
    out(store=values)


for text in sys.stdin:
    line = json.loads(text)
    if line["input"] == "boot":
        disk, me = dict(line["stored"] or {}), line["board"]
        peers = [board for board in line["boards"] if board != me]
        out(wake_ms=BEAT_MS)
    elif line["input"] == "request":
        if line["operation"] == "add":
            store({f"of {me}": [*disk.get(f"of {me}", []), line["value"]]})
        elements = sorted({element for name in disk if name.startswith("of ") for element in disk[name]})
        out(reply="ok", client=line["client"], request=line["request"], value=elements)
    elif line["input"] == "wake":
        for peer in peers:
            out(send=peer, body={"type": "ask", "count": disk.get(f"count {peer}", 0)})
        out(wake_ms=BEAT_MS)
    elif line["body"]["type"] == "ask":
        if len(disk.get(f"of {me}", [])) > line["body"]["count"]:
            out(send=line["from"], body={"type": "copy", "elements": disk[f"of {me}"]})
    elif len(line["body"]["elements"]) > disk.get(f"count {line['from']}", 0):
        store({f"count {line['from']}": len(line["body"]["elements"])})
        store({f"of {line['from']}": line["body"]["elements"]})
    print('"done"', flush=True)
