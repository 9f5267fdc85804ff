"""etcd's own clients against a cluster whose leaders are killed: Go's clientv3 with its sessions, locks,
elections and transactional memory, and etcdctl. `make etcd-clients`, which is part of `make nightly`."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from kvraft.client import SyncClient
from kvraft.testing import LocalCluster
from tests.cluster.support.etcd_tools import program, serving
from tests.cluster.support.harness import PATIENCE_S

pytestmark = pytest.mark.needs("go")

KILLS = 3


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(3) as cluster:
        yield cluster


def kill_leader(cluster: LocalCluster) -> None:
    """And have it back once another one leads, so that there is a majority without the next leader too."""
    victim = cluster.leader()
    cluster.kill(victim)
    assert cluster.leader() != victim
    cluster.start(victim)
    with SyncClient(cluster.endpoint(victim), timeout_s=PATIENCE_S) as client:
        client.kv.get(b"any")


def test_etcd_go_client_loses_nothing_while_leaders_die(cluster: LocalCluster) -> None:
    proof = program("proof")
    with serving(cluster) as address:
        process = subprocess.Popen([proof, address], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        with process:
            assert process.stdin is not None
            assert process.stdout is not None
            for _ in range(KILLS):
                kill_leader(cluster)
                print(file=process.stdin, flush=True)
                assert process.stdout.readline() == "all went on\n"
            told, _ = process.communicate(timeout=PATIENCE_S)
        print(told)
        assert process.returncode == 0


def test_etcdctl_continues_while_leaders_die(cluster: LocalCluster) -> None:
    """What holds a lock holds it, who leads leads, and a watch misses nothing."""
    with serving(cluster) as address, ExitStack() as stack:
        etcdctl = [program("etcdctl"), f"--endpoints={address}"]

        def begin(*words: str) -> subprocess.Popen[str]:
            process = stack.enter_context(
                subprocess.Popen([*etcdctl, *words], stdout=subprocess.PIPE, text=True)
            )
            stack.callback(process.terminate)
            return process

        def lines(process: subprocess.Popen[str], count: int) -> list[str]:
            assert process.stdout is not None
            return [process.stdout.readline().strip() for _ in range(count)]

        holder = begin("lock", "job", "--ttl=60")
        assert lines(holder, 1)[0].startswith("job/")
        ann = begin("elect", "chief", "ann")
        assert lines(ann, 2)[1] == "ann"
        bob = begin("elect", "chief", "bob")
        heard = begin("elect", "--listen", "chief")
        assert lines(heard, 2)[1] == "ann"
        revision = json.loads(run(*etcdctl, "put", "news/0", "0", "--write-out=json"))["header"]["revision"]
        watch = begin("watch", "news/", "--prefix", f"--rev={revision}")
        assert lines(watch, 3) == ["PUT", "news/0", "0"]
        for number in range(1, KILLS + 1):
            kill_leader(cluster)
            run(*etcdctl, "put", f"news/{number}", str(number))
            assert lines(watch, 3) == ["PUT", f"news/{number}", str(number)]
        assert run(*etcdctl, "get", "job/", "--prefix", "--keys-only").count("job/") == 1
        next_holder = begin("lock", "job", "echo", "mine")
        holder.terminate()
        assert lines(next_holder, 1) == ["mine"]
        ann.terminate()
        assert lines(bob, 2)[1] == "bob"
        assert lines(heard, 2)[1] == "bob"


def run(*command: str) -> str:
    """Runs a command, which has to succeed, and returns what it prints."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=PATIENCE_S).stdout
