"""A small store over HTTP. b1 owns the data and syncs each write; the other boards pass requests on to it.

harm=OPERATION:DEFECT:BOARDS    breaks one operation on these boards, in one of the ways of broken_operations.py;
                                `cas` also has the defects never-matches, matches-only-absence and always-matches
reads=copy                      boards answer reads from a copy, which each of their own writes brings up to date
reads=late                      the same, but the copy is renewed only every 0.2 s
leader_only                     the other boards refuse writes
needs_setup                     each board refuses everything until it has been told to begin
no_fsync                        writes are acknowledged without it
wake=SECONDS                    after a restart, it waits so long before it serves
"""

import json
import os
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from urllib.request import urlopen

OPTIONS = dict(word.partition("=")[::2] for word in sys.argv[1:])
NAME, OWNER = os.environ["BROWNOUT_NAME"], "b1"
ADDRESSES = dict(peer.split("=") for peer in os.environ["BROWNOUT_PEERS"].split())
READS, REFUSED = ("get", "read"), object()
HAS_REBOOTED = Path("log").exists()
lock, log, state = threading.Lock(), Path("log").open("a+"), {"version": 0, "data": {}}  # noqa: SIM115


def apply(operation, key, value=None, expected=None):
    data = state["data"]
    if operation == "add":
        data[key] = [*data.get(key, ()), value]
    elif operation == "put" or (operation == "cas" and data.get(key) == expected):
        data[key] = value
    else:
        return False if operation == "cas" else data.get(key)
    state["version"] += 1
    return True


def ask_owner(*request):
    with urlopen(f"http://{ADDRESSES[OWNER]}:8000/own", json.dumps(request).encode(), 1) as response:
        return json.load(response)


def serve_as_owner(request):
    with lock:
        if request[0] not in READS:
            print(json.dumps(request), file=log, flush=True)
            if "no_fsync" not in OPTIONS:
                os.fsync(log.fileno())
        return apply(*request), {"version": state["version"], "data": dict(state["data"])}


def renew_copy(newer):
    with lock:
        if newer["version"] > state["version"]:
            state.update(newer)


def keep_renewing_copy():
    while True:
        with suppress(OSError):
            renew_copy(ask_owner("get", "")[1])
        time.sleep(0.2)


def serve(request):
    if request[0] == "begin":
        Path("begun").touch()
        return True
    if "needs_setup" in OPTIONS and not Path("begun").exists():
        return REFUSED
    if NAME == OWNER:
        return serve_as_owner(request)[0]
    if request[0] in READS and "reads" in OPTIONS:
        return state["data"].get(request[1])
    if request[0] not in READS and "leader_only" in OPTIONS:
        return REFUSED
    result, owners_state = ask_owner(*request)
    if OPTIONS.get("reads") == "copy":
        renew_copy(owners_state)
    return result


def serve_with_harm(request):
    operation, defect, boards = OPTIONS.get("harm", "::").split(":")
    if operation != request[0] or NAME not in boards.split(","):
        return serve(request)
    if defect == "does-nothing":
        return None if operation in READS else True
    if defect == "refuses" or (defect == "refuses-after-reboot" and HAS_REBOOTED):
        return REFUSED
    if defect == "never-matches" or (defect == "matches-only-absence" and request[3] is not None):
        return False
    result = serve(["put", *request[1:3]] if defect == "always-matches" else request)
    if defect == "answers-wrongly" and result is not None:
        return not result if isinstance(result, bool) else f"z{result[1:]}"
    return REFUSED if defect == "refuses-but-acts" else result


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            result = serve_as_owner(request) if self.path == "/own" else serve_with_harm(request)
        except OSError:
            self.send_error(503)
            return
        self.send_response(409 if result is REFUSED else 200)
        self.end_headers()
        self.wfile.write(b"" if result is REFUSED else json.dumps(result).encode())

    def log_message(self, *_arguments):
        pass


os.fsync(os.open(".", os.O_RDONLY))
log.seek(0)
for line in log:
    with suppress(ValueError):  # a cut may have torn it
        apply(*json.loads(line))
print(file=log, flush=True)
if "no_fsync" not in OPTIONS:
    os.fsync(log.fileno())
if NAME != OWNER and "reads" in OPTIONS:
    with suppress(OSError):
        renew_copy(ask_owner("get", "")[1])
    threading.Thread(target=keep_renewing_copy, daemon=True).start()
time.sleep(float(OPTIONS.get("wake", 0)) if HAS_REBOOTED else 0)
# Unlike HTTPServer, this looks up no name, which a mock Pi would ask this machine's name server for.
ThreadingTCPServer.request_queue_size, ThreadingTCPServer.allow_reuse_address = 128, True
ThreadingTCPServer((os.environ["BROWNOUT_ADDRESS"], 8000), Handler).serve_forever()
