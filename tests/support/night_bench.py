"""The tutorial's mock bench, for tests that break its host or the host's network during a run."""

import json
import os
import subprocess
import time
from contextlib import contextmanager

from brownout.history.finding_kinds import Remedy
from brownout_virtual.bench.namespaces import run
from campaign_process import fault_records
from cli_runner import BROWNOUT_ARGV
from namespace_bench import NamespaceBench
from tutorial_bench import set_up_as_in_tutorial

# As sitecustomize.py, it notes how much of each file has reached the disk.
SYNC_LOGGER = """
import os
def fsync(descriptor, fsync=os.fsync):
    about = os.fstat(descriptor)
    fsync(descriptor)
    with open(os.path.join(os.path.dirname(__file__), "synced"), "a") as log:
        log.write(f"{about.st_ino} {about.st_size}\\n")
os.fsync = fsync
"""
APPENDED_FILES = ("*.jsonl", "serial/*", "flight/tap.bin.gz")


def cut_unsynced_ends(folder, synced_sizes, random):
    """What a power cut may leave: a part of each file's unsynced end, perhaps with zeros after it. Sizes: by inode."""
    for path in sorted(path for pattern in APPENDED_FILES for path in folder.glob(pattern)):
        size = path.stat().st_size
        synced = min(size, synced_sizes.get(path.stat().st_ino, 0))
        os.truncate(path, random.choice([synced, random.randint(synced, size)]))
        if random.random() < 0.3:
            os.truncate(path, size)


def read_files(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


@contextmanager
def tutorial_bench(folder):
    boards = ["b1", "b2", "b3", "b4", "b5"]
    with NamespaceBench(folder, {"east": boards}, bare=True, heap="esp32", instant=False) as bench:
        bench.rig = set_up_as_in_tutorial(folder)
        yield bench


class Night:
    """One `brownout run` on a bench, which may be started again and again. Leaving the context kills it."""

    def __init__(self, bench, folder, *arguments):
        self.bench, self.runs, self._log = bench, folder / "runs", folder / "night.log"
        self._arguments = ["run", *arguments, "--rig", bench.rig.source, "--plain", "--out", self.runs]
        self.process = None
        self._site = folder / "site"
        self._site.mkdir(parents=True)
        (self._site / "sitecustomize.py").write_text(SYNC_LOGGER)
        path = filter(None, [str(self._site), os.environ.get("PYTHONPATH")])
        self._environment = os.environ | {"PYTHONPATH": os.pathsep.join(path)}

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        if self.process is not None:
            self.kill()

    def start(self, *options):
        command = [*BROWNOUT_ARGV, *map(str, [*self._arguments, *options])]
        if (env_file := self.bench.folder / "env").exists():
            command = ["sh", "-c", '. "$0"; exec "$@"', env_file, *command]
        with self._log.open("a") as log:
            self._output_from = log.tell()
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=self._environment)
        return self

    @property
    def output(self):
        """Of the latest start."""
        return self._log.read_bytes()[self._output_from :].decode()

    @property
    def folder(self):
        (folder,) = self.runs.iterdir()
        return folder

    def wait_until(self, condition):
        while not condition():
            assert self.process.poll() is None, self.output
            time.sleep(0.1)

    def wait_for_fault(self, fault, stage):
        self.wait_until(lambda: any((one["id"], one["stage"]) == (fault, stage) for one in fault_records(self.runs)))

    def kill(self):
        self.process.kill()
        self.process.wait()

    def lose_unsynced_ends(self, random):
        lines = (self._site / "synced").read_text().splitlines()
        cut_unsynced_ends(self.folder, dict(map(int, line.split()) for line in lines), random)

    def wait_for_verdict(self):
        assert self.process.wait() in (0, 1, 3) and "Traceback" not in self.output, self.output
        return json.loads((self.folder / "verdict.json").read_text())


def find_host_address(bench):
    """(the bench's own bridge, the host's address on it)."""
    words = run("ip", "-o", "route", "get", bench.rig.broker.host).split()
    return words[words.index("dev") + 1], words[words.index("src") + 1]


def change_address(night):
    bridge, address = find_host_address(night.bench)
    network, _, number = address.rpartition(".")
    run("ip", "address", "del", f"{address}/24", "dev", bridge)
    run("ip", "address", "add", f"{network}.{int(number) - 1}/24", "dev", bridge)


def list_doubts(document):
    """Why a run is not valid, leaving out what a busy machine explains."""
    checks = (check for check in document["checks"] if check["verdict"] != "valid")
    return {check["name"]: check["detail"] for check in checks if check.get("remedy") != Remedy.FREE_THE_HOST}
