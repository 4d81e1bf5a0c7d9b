"""The owner of the bench, who types commands into a terminal and answers their questions as the tutorial does."""

import os
import pty
import pwd
import re
import shutil
import sys
import time
from pathlib import Path
from typing import NamedTuple

from .image import ADDRESS, PASSWORD, USER, run

HOST_NAME = "raspberrypi.local"
ANSWERS = {
    r"Wi-Fi network.*: $": "home",
    r"password of home.*: $": "the Wi-Fi's password",
    r"password.* for sudo: $": PASSWORD,
    r"\[y/N\]: $": "y",
}
COMMAND_LIMIT_S = 3600
BOOT_LIMIT_S = 900


class Outcome(NamedTuple):
    exit_code: int
    output: str


class Owner:
    """Has a home and a working folder in the state's folder."""

    def __init__(self, state):
        self.state, self.home = state, state / "home"
        self.environment = {
            "HOME": str(self.home),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PI": f"{USER}@{HOST_NAME}",
            "LANG": "C.UTF-8",
            "TERM": "dumb",
        }

    def move_in(self, image):
        """Must run in a mount namespace of its own. ssh takes the home from /etc/passwd, and not from HOME."""
        (self.home / ".ssh").mkdir(mode=0o700, parents=True, exist_ok=True)
        shutil.copy(image.key, self.home / ".ssh/id_ed25519")
        users = [list(user) for user in pwd.getpwall()]
        for user in users:
            user[5] = self.home if user[2] == 0 else user[5]
        texts = {
            "passwd": "".join(":".join(map(str, user)) + "\n" for user in users),
            "hosts": f"127.0.0.1 localhost {os.uname().nodename}\n{ADDRESS} {HOST_NAME}\n",
        }
        for name, text in texts.items():
            (self.state / name).write_text(text)
            run("mount", "--bind", self.state / name, f"/etc/{name}")
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "netns", "/run/netns")

    def type(self, command, on_line=lambda _line: None):
        """Shows the command's output as it comes."""
        print(f"$ {command}", flush=True)
        pid, terminal = pty.fork()
        if not pid:
            os.chdir(self.home)
            os.execvpe(
                "timeout", ["timeout", "--foreground", str(COMMAND_LIMIT_S), "sh", "-c", command], self.environment
            )
        output = line = ""
        while text := read_terminal(terminal):
            print(text, end="", flush=True)
            output += text
            *finished_lines, line = (line + text).split("\n")
            for finished_line in finished_lines:
                on_line(finished_line)
            if answer := next((answer for question, answer in ANSWERS.items() if re.search(question, line)), None):
                os.write(terminal, f"{answer}\n".encode())
                line = ""
        os.close(terminal)
        return Outcome(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), output)

    def wait_for_gateway(self):
        """The first login also accepts the gateway's key, as that of the README's first command does."""
        options = "-n -q -o ConnectTimeout=60 -o StrictHostKeyChecking=accept-new"
        deadline_s = time.monotonic() + BOOT_LIMIT_S
        while self.type(f"ssh {options} root@{HOST_NAME} 'systemctl is-system-running --wait; true'").exit_code:
            assert time.monotonic() < deadline_s, f"the guest did not boot; see {self.state / 'console.log'}"
            time.sleep(5)

    def sync_gateway(self):
        """The guest is killed at the end, and a later step needs what is on its disk."""
        self.type(f"ssh -n -q -o ConnectTimeout=60 root@{HOST_NAME} sync")


def read_terminal(terminal):
    try:
        return os.read(terminal, 4096).decode(errors="replace").replace("\r", "")
    except OSError:  # the command has ended
        return ""
