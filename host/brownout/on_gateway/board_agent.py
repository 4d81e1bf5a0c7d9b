#!/usr/bin/env -S python3 -IS
"""Turns a Linux computer such as a Raspberry Pi into a board: MicroPython's unix port behind its own serial port.

    brownout-board FOLDER MICROPYTHON        as the unit brownout-board.service runs it

FOLDER/files is the board's file system, including its journal. FOLDER/run/console is its serial port, a pseudo-terminal
that exists while this program runs. A client (brownout-serial, or a local terminal program) sees the same as on a
chip's cable: the firmware's frames and text, and a prompt after Ctrl-C. Unread bytes are dropped, oldest first. The
interpreter gets a second terminal, new at each start, so that the port can stay the same.

The firmware gets a module `brownout_rom` with reset_cause, reset(cause), power_off() and ticks_ms, which sends requests
through a pipe. An interpreter that exits is restarted. After power_off() the board stays off, without a port, until the
unit is restarted. Needs only Python 3.9. Must not interpret the bytes, except for Ctrl-C.
"""

import ctypes
import fcntl
import os
import select
import signal
import subprocess
import sys
import termios
import time
import tty

# Runs in MicroPython. It brings its own prompt, since the unix port of Debian 13 has no raw prompt for the flasher.
BOOT_SCRIPT = """\
import os, sys, time
from builtins import execfile
class Rom:
    reset_cause = sys.argv[2]
    ticks_ms = time.ticks_ms
    pipe = open(int(sys.argv[1]), "wb")
    def tell(what):
        Rom.pipe.write(what)
        while True:
            try:
                time.sleep(3600)
            except KeyboardInterrupt:
                pass
    def reset(cause="reset"):
        Rom.tell("reset " + cause + "\\n")
    def power_off():
        Rom.tell("off\\n")
sys.modules["brownout_rom"] = Rom
del sys.argv[1:]

class Prompt:
    import sys, termios
    settings = termios.tcgetattr(0)
    is_raw = is_friendly = False  # neither while the board boots
    def set_terminal(self, is_running):  # at the prompt, Ctrl-C is a byte; while a program runs, it is a signal
        settings = list(self.settings)
        if not is_running:
            settings[3] = 0
        settings[1] = 5 if self.is_friendly else 0  # OPOST and ONLCR
        self.termios.tcsetattr(0, self.termios.TCSANOW, settings)
    def write(self, text):
        self.sys.stdout.write(text)
    def run(self, action):
        failure = None
        try:
            self.set_terminal(True)
            action()
        except SystemExit:
            Rom.reset()
        except BaseException as error:
            failure = error
        while True:
            try:
                self.set_terminal(False)
                break
            except KeyboardInterrupt:
                pass
        self.write("\\x04" * self.is_raw)
        if failure is not None:
            self.sys.print_exception(failure)
        self.write("\\x04>" if self.is_raw else "")
    def greet(self, is_raw):
        self.is_raw, self.is_friendly = is_raw, not is_raw
        self.set_terminal(False)
        banner = '\\n%s\\nType "help()" for more information.\\n>>> ' % self.sys.version.split("; ")[-1]
        self.write("\\r\\nraw REPL; CTRL-B to exit\\r\\n>" if is_raw else banner)
    def serve(self):
        read, text = self.sys.stdin.buffer.read, bytearray()
        self.greet(False)
        while True:
            key = read(1)
            if key == b"\\x01" and self.is_raw and text == b"\\x05A":
                self.write("R\\x00")  # no raw-paste mode
            elif key in (b"\\x01", b"\\x02"):
                self.greet(key == b"\\x01")
            elif key == b"\\x03":
                self.write("" if self.is_raw else "\\n>>> ")
            elif not key or (key == b"\\x04" and not text):
                return
            elif key == b"\\x04" and self.is_raw:
                self.write("OK")
                self.run(lambda: exec(bytes(text).decode(), globals()))
            elif self.is_raw or b" " <= key != b"\\x7f":
                text.extend(key)
                self.sys.stdout.buffer.write(b"" if self.is_raw else key)
                continue
            elif key in (b"\\x08", b"\\x7f") and text and text[-1] != 10:
                text = text[:-1]
                self.write("\\x08 \\x08")
                continue
            elif key != b"\\r" and key != b"\\n":
                continue
            elif text and text[-1] != 10 and (text[-1] == 58 or b"\\n" in bytes(text)):  # an empty line ends a block
                text.append(10)
                self.write("\\n... ")
                continue
            else:
                self.write("\\n")
                if text:
                    self.run(lambda: exec(compile(bytes(text).decode(), "<stdin>", "single"), globals()))
                self.write(">>> ")
            text = bytearray()

def boot():
    Rom.pipe.write("ready\\n")
    for name in ("boot.py", "main.py"):
        if name in os.listdir():
            execfile(name, globals())
def run_board(prompt):
    prompt.run(boot)
    prompt.serve()
run_board(Prompt())
"""
CHUNK_BYTES = 65536
MAX_BYTES_TO_HOST = 65536  # beyond that the oldest bytes are dropped
MAX_BYTES_TO_BOARD = 65536  # beyond that the host has to wait
CTRL_C = b"\x03"
MIN_RESTART_INTERVAL_S = 0.2  # limits the restart rate of an interpreter that exits at once
DEADLOCK_CHECK_DELAYS_S = (0.1, 0.5, 2.0)  # an interrupt can deadlock the interpreter; see `is_process_deadlocked`
PR_SET_PDEATHSIG = 1
LFLAG, CC = 3, 6  # indexes into the result of termios.tcgetattr


def open_raw_pty():
    """Returns (master, slave) of a new pseudo-terminal in raw mode."""
    master, slave = os.openpty()
    tty.setraw(slave)
    os.set_blocking(master, False)
    return master, slave


def enable_only_ctrl_c(descriptor):
    """Makes Ctrl-C the terminal's only special character, and keeps it from discarding bytes in flight."""
    attributes = termios.tcgetattr(descriptor)
    attributes[LFLAG] = termios.ISIG | termios.NOFLSH
    for name in ("VQUIT", "VSUSP"):
        attributes[CC][getattr(termios, name)] = b"\0"
    attributes[CC][termios.VINTR] = CTRL_C
    termios.tcsetattr(descriptor, termios.TCSANOW, attributes)


def write_without_blocking(descriptor, pending):
    try:
        while pending:
            del pending[: os.write(descriptor, pending[:CHUNK_BYTES])]
    except BlockingIOError:
        pass
    except OSError:  # the other end has gone
        pending.clear()


def is_process_deadlocked(pid):
    """True if the process's only thread waits for a lock, as happens after an interrupt during an allocation."""
    try:
        with open("/proc/%d/wchan" % pid, encoding="utf-8") as file:
            return len(os.listdir("/proc/%d/task" % pid)) == 1 and "futex" in file.read()
    except OSError:
        return False


class BoardAgent:
    def __init__(self, folder, micropython):
        self.folder = folder
        self.micropython = micropython
        self.port, self.port_slave = open_raw_pty()  # port_slave stays open, so that the port outlives its readers
        self.console_master = None  # the master end of the interpreter's terminal
        self.process = self.request_pipe = None
        self.partial_request = b""
        self.is_ready = False
        self.bytes_to_host = bytearray()
        self.bytes_to_board = bytearray()
        # the times at which to check whether an interrupt has deadlocked the interpreter
        self.deadlock_check_times_s = []
        self.started_s = 0.0
        self.reset_cause = "reset"
        self.is_powered = True

    def publish_port(self):
        """Links the port's name to a /proc path of this process, so that a stale link never leads to another terminal.

        The link is in XDG_RUNTIME_DIR, which is empty after a boot, so it does not survive a power cut either.
        """
        runtime_folder = os.path.join(os.environ["XDG_RUNTIME_DIR"], "brownout-board")
        if not os.path.isdir(runtime_folder):
            self.reset_cause = "power on"
            os.mkdir(runtime_folder, 0o700)
        replace_symlink(runtime_folder, os.path.join(self.folder, "run"))
        replace_symlink("/proc/%d/fd/%d" % (os.getpid(), self.port_slave), os.path.join(runtime_folder, "console"))

    def unpublish_port(self):
        os.unlink(os.path.join(self.folder, "run", "console"))

    def start_interpreter(self):
        """Starts the interpreter on a new terminal."""
        self.console_master, console_slave = open_raw_pty()
        enable_only_ctrl_c(console_slave)
        self.request_pipe, pipe_writer = os.pipe()
        os.set_blocking(self.request_pipe, False)
        libc = ctypes.CDLL(None)

        def set_up_child():
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)  # so that Ctrl-C becomes SIGINT
            libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)  # two interpreters must never share a journal

        self.process = subprocess.Popen(
            [self.micropython, "-c", BOOT_SCRIPT, str(pipe_writer), self.reset_cause],
            stdin=console_slave,
            stdout=console_slave,
            stderr=console_slave,
            cwd=os.path.join(self.folder, "files"),
            env={"MICROPYPATH": ".frozen", "PATH": os.defpath, "TERM": "dumb"},
            pass_fds=(pipe_writer,),
            start_new_session=True,
            preexec_fn=set_up_child,
        )
        os.close(console_slave)
        os.close(pipe_writer)
        self.started_s = time.monotonic()
        self.partial_request, self.is_ready, self.reset_cause = b"", False, "reset"

    def kill_interpreter(self):
        """Kills the interpreter, and forwards its remaining output."""
        self.process.kill()
        self.process.wait()
        while self.relay_from_board():
            pass
        os.close(self.console_master)
        os.close(self.request_pipe)
        self.console_master = self.request_pipe = self.process = None
        self.bytes_to_board.clear()
        self.deadlock_check_times_s = []

    def handle_firmware_requests(self):
        """Handles the firmware's requests on the pipe, which closes when the interpreter exits."""
        try:
            data = os.read(self.request_pipe, CHUNK_BYTES)
        except BlockingIOError:
            return
        *lines, self.partial_request = (self.partial_request + data).split(b"\n")
        for line in lines:
            if line == b"ready":
                self.is_ready = True
                pending = bytes(self.bytes_to_board)
                self.bytes_to_board.clear()
                self.send_to_interpreter(pending)
            elif line == b"off":
                self.is_powered = False
                self.unpublish_port()
            elif line.startswith(b"reset "):
                self.reset_cause = line[6:].decode(errors="replace")
        if not data or (lines and lines[-1] != b"ready"):
            self.kill_interpreter()

    def relay_from_board(self):
        try:
            data = os.read(self.console_master, CHUNK_BYTES)
        except OSError:  # no data, or the interpreter has exited, which the pipe also shows
            return False
        self.bytes_to_host += data
        write_without_blocking(self.port, self.bytes_to_host)
        del self.bytes_to_host[: max(0, len(self.bytes_to_host) - MAX_BYTES_TO_HOST)]
        return bool(data)

    def relay_from_host(self):
        try:
            data = os.read(self.port, CHUNK_BYTES)
        except BlockingIOError:
            return
        if self.process is not None:
            self.send_to_interpreter(data)

    def send_to_interpreter(self, data):
        """Sends data to the interpreter once it is ready. Before that, a Ctrl-C would kill it."""
        self.bytes_to_board += data
        if self.is_ready:
            if CTRL_C in data:
                now = time.monotonic()
                self.deadlock_check_times_s = [now + delay_s for delay_s in DEADLOCK_CHECK_DELAYS_S]
            write_without_blocking(self.console_master, self.bytes_to_board)

    def supervise_interpreter(self):
        """Starts the interpreter if that is due, or kills it if it has deadlocked."""
        now = time.monotonic()
        if self.process is None:
            if self.is_powered and now >= self.started_s + MIN_RESTART_INTERVAL_S:
                self.start_interpreter()
        elif self.deadlock_check_times_s and now >= self.deadlock_check_times_s[0]:
            del self.deadlock_check_times_s[0]
            if is_process_deadlocked(self.process.pid):
                self.kill_interpreter()

    def seconds_until_supervision(self):
        if self.process is None:
            return max(0.0, self.started_s + MIN_RESTART_INTERVAL_S - time.monotonic()) if self.is_powered else None
        return max(0.0, self.deadlock_check_times_s[0] - time.monotonic()) if self.deadlock_check_times_s else None

    def run(self):
        while True:
            self.supervise_interpreter()
            readers = [self.port] if len(self.bytes_to_board) < MAX_BYTES_TO_BOARD else []
            writers = [self.port] if self.bytes_to_host else []
            if self.process is not None:
                readers += [self.console_master, self.request_pipe]
                writers += [self.console_master] if self.is_ready and self.bytes_to_board else []
            readable, writable, _ = select.select(readers, writers, [], self.seconds_until_supervision())
            if self.port in writable:
                write_without_blocking(self.port, self.bytes_to_host)
            if self.port in readable:
                self.relay_from_host()
            if self.process is not None and self.console_master in writable:
                write_without_blocking(self.console_master, self.bytes_to_board)
            if self.process is not None and self.console_master in readable and not self.relay_from_board():
                self.kill_interpreter()  # the interpreter has closed its terminal
            elif self.process is not None and self.request_pipe in readable:
                self.handle_firmware_requests()


def replace_symlink(target, path):
    """Creates a symlink, or replaces an existing one atomically."""
    temporary = path + ".new"
    if os.path.lexists(temporary):
        os.unlink(temporary)
    os.symlink(target, temporary)
    os.replace(temporary, path)


def main():
    if len(sys.argv) != 3:
        print(__doc__, file=sys.stderr)
        return 2
    folder, micropython = sys.argv[1:]
    os.makedirs(os.path.join(folder, "files"), mode=0o700, exist_ok=True)
    for path in (folder, os.path.dirname(os.path.abspath(folder))):  # or a power cut could take the files with them
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)
    agent = BoardAgent(folder, micropython)
    agent.publish_port()
    agent.run()
    return 0


if __name__ == "__main__":
    sys.exit(main())
