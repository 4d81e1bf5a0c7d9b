"""A bench of network namespaces for tests, and MQTT clients that probe its links. Needs root."""

from __future__ import annotations

import json
import os
import ssl
import subprocess
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import paho.mqtt.client as paho
import pytest
from brownout.config.rig.file import Rig, read_rig
from brownout.labs.bench.lab import BenchLab
from brownout.labs.virtual.lab import BenchOptions, start_persistent_lab, stop_persistent_lab

TIMEOUT_S = 30.0  # only so that what hangs ends: a busy machine is no failure


def list_namespaces() -> set[str]:
    return set(subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout.split())


class NamespaceBench:
    """A context manager. Its boards have power and no firmware."""

    __test__ = False

    def __init__(self, folder: Path, gateways: dict[str, list[str]], **features: Any) -> None:
        """features: more of BenchOptions. Switches and boots take no time, unless `instant=False` is among them."""
        assert os.geteuid() == 0, "a bench makes network namespaces: run the tests as root"
        self.folder = folder
        options = BenchOptions(gateways=gateways, **{"instant": True, **features})
        self.description = start_persistent_lab(folder, options)
        if not options.bare:
            self.rig: Rig = read_rig(folder / "rig.toml")

    def __enter__(self) -> NamespaceBench:
        return self

    def __exit__(self, *_error: object) -> None:
        stop_persistent_lab(self.folder)
        assert not list_namespaces() & set(self.description["namespaces"])

    def namespace(self, node: str) -> str:
        """Returns the network namespace of a gateway or board."""
        return next(name for name in self.description["namespaces"] if name.endswith(f"-{node}"))

    def write_modified_rig(self, name: str, old: str, new: str) -> Path:
        """Writes NAME.toml: a copy of the bench's rig file with one text replaced."""
        text = (self.folder / "rig.toml").read_text()
        assert old in text
        path = self.folder / f"{name}.toml"
        path.write_text(text.replace(old, new))
        return path

    def open_lab(self) -> BenchLab:
        return BenchLab(self.rig)


def bench_fixture(gateways: dict[str, list[str]], **features: Any) -> Any:
    """Returns the fixture `bench`: one NamespaceBench for all tests of a module."""

    @pytest.fixture(scope="module")
    def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceBench]:
        with NamespaceBench(tmp_path_factory.mktemp("bench"), gateways, **features) as namespace_bench:
            yield namespace_bench

    return bench


class LinkProbe:
    """A client that speaks as one board, over TLS and with the board's password, through the board's own link."""

    def __init__(self, lab: BenchLab, board: str, user: str | None = None) -> None:
        self.board = board
        self.received_counts: Counter[str] = Counter()
        self._changed = threading.Condition()
        host, port = lab.broker_address(board)
        self._client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id=f"probe-{board}")
        context = ssl.create_default_context(cafile=lab.spec.broker.ca)
        self._client.tls_set_context(context)
        passwords = json.loads(Path(lab.spec.broker.passwords).read_text())
        self._client.username_pw_set(user or board, passwords[board])
        self._client.on_message = self._on_message
        self._subscribed = threading.Event()
        self._client.on_subscribe = lambda *_arguments: self._subscribed.set()
        self.refused = threading.Event()
        self._client.on_connect = self._on_connect
        self._client.connect(host, port, keepalive=10)
        self._client.loop_start()

    def _on_connect(
        self, client: paho.Client, _data: object, _flags: object, reason: object, _properties: object
    ) -> None:
        if getattr(reason, "is_failure", False):
            self.refused.set()
        else:
            client.subscribe(f"bed/g/+/{self.board}")

    def wait_for_subscription(self) -> None:
        assert self._subscribed.wait(TIMEOUT_S), f"{self.board} could not subscribe"

    def _on_message(self, _client: object, _data: object, message: paho.MQTTMessage) -> None:
        source = message.topic.split("/")[2]
        if source == self.board:
            return
        with self._changed:
            self.received_counts[source] += 1
            self._changed.notify_all()

    def publish(self, target: str, count: int, source: str | None = None) -> None:
        for number in range(count):
            message_info = self._client.publish(f"bed/g/{source or self.board}/{target}", b"probe %d" % number)
            assert message_info.rc == paho.MQTT_ERR_SUCCESS, f"{self.board}: {paho.error_string(message_info.rc)}"

    def publish_barrier(self) -> paho.MQTTMessageInfo:
        """Publishes a message to itself that the broker must acknowledge."""
        return self._client.publish(f"bed/g/{self.board}/{self.board}", b"", qos=1)

    def wait_for_messages(self, source: str, count: int, timeout_s: float = TIMEOUT_S) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: self.received_counts[source] >= count, timeout_s)

    def close(self) -> None:
        self._client.disconnect()
        self._client.loop_stop()


def probe_all_links(probes: Iterable[LinkProbe], message_count: int) -> None:
    """Every pair in both directions, so many messages each."""
    all_probes = list(probes)
    for probe in all_probes:
        probe.received_counts.clear()
    for source in all_probes:
        for target in all_probes:
            if source is not target:
                source.publish(target.board, message_count)


def wait_for_delivery(probes: Iterable[LinkProbe]) -> None:
    """Waits until every message sent so far has arrived or been dropped.

    A client's messages keep their order. After one round of acknowledged messages, the broker has forwarded all earlier
    ones. After a second round, each client has read them.
    """
    all_probes = list(probes)
    for _ in range(2):
        for barrier in [probe.publish_barrier() for probe in all_probes]:
            barrier.wait_for_publish(TIMEOUT_S)
            assert barrier.is_published(), "the broker did not answer"
