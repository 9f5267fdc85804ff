"""The load generator in Go does what it says."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from bench.kvraft_cluster import DEVICE
from bench.peers.comparison import KEYS
from kvraft.client import Put, SyncClient
from kvraft.testing import LocalCluster

SOURCE = Path(__file__).parents[3] / "bench" / "generator"
MAILBOXES = 3

pytestmark = [
    pytest.mark.needs("go"),
]


@pytest.fixture(scope="module")
def generator(tmp_path_factory: pytest.TempPathFactory) -> Path:
    program = tmp_path_factory.mktemp("generator") / "generator"
    subprocess.run(["go", "build", "-o", program, "."], cwd=SOURCE, check=True)
    return program


@pytest.mark.nightly(covered_by="unit/bench/test_peers.py::test_benchmark_failures_are_reported")
def test_every_call_is_answered_and_every_message_is_queued_once(generator: Path) -> None:
    sent = 0
    with LocalCluster() as cluster, SyncClient(cluster.endpoints) as client:
        for number in range(MAILBOXES):
            client.sessions.register_device(f"user{number}", DEVICE)
        client.kv.batch_write([Put(b"key%08d" % number, b"value") for number in range(KEYS)])
        for operation in ("put", "get", "send"):
            for system in ("kvraft", "kvraft-pipeline"):
                command = [str(generator), f"--system={system}", f"--endpoints={cluster.endpoints}"]
                options = [
                    "--callers=8",
                    "--connections=2",
                    "--seconds=1",
                    f"--mailboxes={MAILBOXES}",
                    f"--operation={operation}",
                ]
                printed = subprocess.run([*command, *options], check=True, stdout=subprocess.PIPE).stdout
                told = json.loads(printed.splitlines()[-1])
                assert told["operations"] > told["failures"] == 0, system
                sent += told["operations"] if operation == "send" else 0
        queues = [client.messages.queue(f"user{number}", DEVICE).queue for number in range(MAILBOXES)]
    assert sum(queue.live for queue in queues) == sent


@pytest.mark.nightly(covered_by="unit/bench/test_chat.py::test_a_loss_in_one_round_fails_the_verification")
def test_the_chat_generator_detects_loss_duplication_and_reordering() -> None:
    subprocess.run(["go", "test", "./chat"], cwd=SOURCE, check=True)
