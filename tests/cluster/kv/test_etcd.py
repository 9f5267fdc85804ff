r"""`kvraft etcd` in front of real nodes.

`etcd/etcdctl.txt` is a session with etcdctl, as it goes with etcd itself: a command after `$ `, what it reads
after `> `, and what it prints. LEASE is the id of the last lease. `pytest --rewrite-scripts` records it anew,
from the `etcd` that is installed.
"""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from itertools import islice
from pathlib import Path
from queue import Queue
from typing import Any

import grpc
import pytest

from bench.peers.etcd import ETCD
from kvraft.etcd.v3 import rpc_pb2, rpc_pb2_grpc
from kvraft.testing import LocalCluster
from tests.cluster.support.etcd_tools import SOURCE, channel_to, program, serving
from tests.cluster.support.harness import PATIENCE_S

SESSION = SOURCE / "etcdctl.txt"
LEASE = re.compile(r"\b[0-9a-f]{16}\b")
OF_THE_MOMENT = {
    r"127\.0\.0\.1:\d+": "ADDRESS",
    r"took[ =]+[\d.]+m?s": "took 1ms",
    r"remaining\(\d+s\)": "remaining(99s)",
    r'"(ClusterID|MemberID|Revision|RaftTerm)" : \d+': r'"\1" : 1',
    r"AuthRevision: \d+": "AuthRevision: 1",
}


@pytest.mark.needs("go")
@pytest.mark.release(covered_by="test_a_watch_and_a_lease_outlive_the_leader")
def test_etcdctl_output_matches_real_etcd(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    etcdctl = program("etcdctl")
    recorded = SESSION.read_text()
    if request.config.getoption("--rewrite-scripts"):
        with ETCD.nodes(tmp_path) as nodes:
            SESSION.write_text(session(etcdctl, nodes.endpoints[0], recorded))
        return
    with LocalCluster(1) as cluster, serving(cluster) as address:
        assert session(etcdctl, address, recorded) == recorded
        (member,) = shown(etcdctl, address, "member", "list")["members"]
        assert (member["name"], member["clientURLs"]) == ("node1", [f"http://{address}"])
        (node,) = shown(etcdctl, address, "endpoint", "status")
        assert node["Status"]["leader"] == node["Status"]["header"]["member_id"] == member["ID"]


def session(etcdctl: str, address: str, script: str) -> str:
    """Gives the commands of a script, and returns it with what is printed now."""
    told, lease = "", ""
    for asked in re.findall(r"^\$ etcdctl .*\n(?:>.*\n)*", script, re.MULTILINE):
        command, *stdin = asked.splitlines()
        words = [lease if word == "LEASE" else word for word in shlex.split(command)[2:]]
        ran = subprocess.run(
            [etcdctl, f"--endpoints={address}", *words],
            input="".join(f"{line[2:]}\n" for line in stdin),
            capture_output=True,
            text=True,
            check=False,
            timeout=PATIENCE_S,
        )
        # What its client library logs is not for people.
        errors = [line for line in ran.stderr.splitlines(keepends=True) if not line.startswith("{")]
        printed = ran.stdout + "".join(errors)
        for pattern, shown in OF_THE_MOMENT.items():
            printed = re.sub(pattern, shown, printed)
        lease = next(iter(LEASE.findall(printed)), lease)
        printed = LEASE.sub("LEASE", printed)
        told += asked + printed + (f"exit code {ran.returncode}\n" if ran.returncode else "")
    return told


def shown(etcdctl: str, address: str, *words: str) -> Any:
    """Returns what a command shows as JSON."""
    command = [etcdctl, f"--endpoints={address}", "--write-out=json", *words]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=PATIENCE_S).stdout)


def test_a_watch_and_a_lease_outlive_the_leader() -> None:
    """And what is written meanwhile is written: the cluster's numbers make it safe to repeat."""
    create = rpc_pb2.WatchCreateRequest(key=b"n", range_end=b"o")
    opened = rpc_pb2.WatchRequest(create_request=create)
    with (
        LocalCluster(3, secure=True) as cluster,
        serving(cluster) as address,
        channel_to(address, cluster) as channel,
    ):
        kv, leases = rpc_pb2_grpc.KVStub(channel), rpc_pb2_grpc.LeaseStub(channel)
        lease = leases.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=60)).ID
        asked = Queue[rpc_pb2.WatchRequest]()
        asked.put(opened)
        watch = rpc_pb2_grpc.WatchStub(channel).Watch(iter(asked.get, None), timeout=PATIENCE_S)
        assert next(watch).created
        for number in range(30):
            if number == 10:
                cluster.kill(cluster.leader())
            kv.Put(rpc_pb2.PutRequest(key=b"n", value=b"%d" % number, lease=lease), timeout=PATIENCE_S)
        events = (event for response in watch for event in response.events)
        seen = [int(event.kv.value) for event in islice(events, 30)]
        assert seen == list(range(30))
        watch.cancel()
        leases.LeaseRevoke(rpc_pb2.LeaseRevokeRequest(ID=lease))
        assert not kv.Range(rpc_pb2.RangeRequest(key=b"n")).kvs


def test_a_compaction_holds_at_another_proxy_and_after_a_failover() -> None:
    with LocalCluster(3) as cluster:
        with serving(cluster) as address, channel_to(address, cluster) as channel:
            kv = rpc_pb2_grpc.KVStub(channel)
            old, new = (kv.Put(rpc_pb2.PutRequest(key=b"k")).header.revision for _ in range(2))
            kv.Compact(rpc_pb2.CompactionRequest(revision=new))
        cluster.kill(cluster.leader())
        with serving(cluster) as address, channel_to(address, cluster) as channel:
            kv = rpc_pb2_grpc.KVStub(channel)
            assert kv.Range(rpc_pb2.RangeRequest(key=b"k", revision=new), timeout=PATIENCE_S).kvs
            with pytest.raises(grpc.RpcError, match="required revision has been compacted"):
                kv.Range(rpc_pb2.RangeRequest(key=b"k", revision=old), timeout=PATIENCE_S)
