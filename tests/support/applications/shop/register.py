"""A register on a majority of the boards, after Attiya, Bar-Noy and Dolev. It does no input or output of its own.

A request first asks a majority for the newest stamp, and then has a majority store the value that it leaves.
shell: has now_ms(), send(board or "all", list), answer(request, status, value), store(values) and note(text).
settings: name, boards, and for the tests `flawed` and `stall_ms`.
"""

RESEND_MS, GIVE_UP_MS = 200, 1200
NOTHING = [[0, "", ""], None]  # a stamp and a value


class Register:
    def __init__(self, shell, settings, values, has_restarted):
        self.shell, self.settings, self.values = shell, settings, values
        self.name, self.majority = settings["name"], settings["boards"] // 2 + 1
        self.jobs = {}
        self.stalls_until_ms = None
        self.must_stall = has_restarted and settings["stall_ms"]
        self.is_forgetful = has_restarted and settings["flawed"]

    def ask(self, request, operation, key, value):
        if self.stalls_until_ms is not None and self.shell.now_ms() < self.stalls_until_ms:
            self.shell.answer(request, "busy", None)
        elif request not in self.jobs:
            job = {"key": key, "value": value, "is_put": operation == "put", "since_ms": self.shell.now_ms()}
            self.jobs[request] = job
            job["newest"] = NOTHING
            self.begin_phase(request, job, ["query", request, key])

    def begin_phase(self, request, job, message):
        job["message"], job["heard"] = message, []
        self.send_again(job)
        self.receive(self.name, message)

    def send_again(self, job):
        job["sent_ms"] = self.shell.now_ms()
        self.shell.send("all", job["message"])

    def tick(self):
        for request, job in sorted(self.jobs.items()):
            if self.shell.now_ms() - job["since_ms"] > GIVE_UP_MS:
                del self.jobs[request]
                if job["message"][0] == "query":
                    self.shell.answer(request, "busy", None)
            elif self.shell.now_ms() - job["sent_ms"] > RESEND_MS:
                self.send_again(job)

    def tell(self, board, message):
        if board == self.name:
            self.receive(board, message)
        else:
            self.shell.send(board, message)

    def receive(self, sender, message):
        if self.must_stall and sender != self.name:  # now it is connected
            self.must_stall = False
            self.shell.send("all", ["stall"])
            self.receive(self.name, ["stall"])
        kind = message[0]
        if kind == "stall":
            self.stalls_until_ms = self.shell.now_ms() + self.settings["stall_ms"]
        elif kind == "query":
            self.tell(sender, ["queried", message[1], self.values.get(message[2], NOTHING)])
        elif kind == "write":
            if message[3][0] > self.values.get(message[2], NOTHING)[0]:
                self.values[message[2]] = message[3]
                self.shell.store(self.values)
            self.tell(sender, ["written", message[1]])
        elif message[1] in self.jobs:
            self.count_answer(sender, message, self.jobs[message[1]])

    def count_answer(self, sender, message, job):
        request, is_first_phase = message[1], job["message"][0] == "query"
        if sender in job["heard"] or is_first_phase != (message[0] == "queried"):
            return
        job["heard"].append(sender)
        if is_first_phase and message[2][0] > job["newest"][0]:
            job["newest"] = message[2]
        if len(job["heard"]) < self.majority:
            return
        if is_first_phase:
            if job["is_put"]:
                job["newest"] = [[job["newest"][0][0] + 1, self.name, request], job["value"]]
            self.begin_phase(request, job, ["write", request, job["key"], job["newest"]])
            return
        del self.jobs[request]
        value = None if job["is_put"] else job["newest"][1]
        if self.is_forgetful and value is not None:
            self.shell.note("flaw: a value is forgotten")
            value = None
        self.shell.answer(request, "ok", value)
