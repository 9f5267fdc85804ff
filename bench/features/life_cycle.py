"""Drives the programs that start and restore a server."""

from __future__ import annotations

import base64
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import cycle
from pathlib import Path

import grpc

from bench.features import commands
from bench.features.rows import Load
from bench.features.samples import Meter, Round, Sample, expect
from bench.features.servers import Site, call_etcd, scratch
from bench.peers import etcd
from bench.peers.system import NODES
from bench.processes import children_cpu_s, cpu_seconds, running
from bench.restore import Host
from kvraft.client import KeyRange
from kvraft.local.child_nodes import PROGRAM, loopback_members, serve_command
from kvraft.local.ports import free_ports
from kvraft.v1 import kv_pb2, kv_pb2_grpc

_POLL_S = 0.02


def _since(began_s: float, pids: Sequence[int]) -> Sample:
    """Returns the sample of processes that were started then."""
    seconds = time.perf_counter() - began_s
    return Sample(operations=1, seconds=seconds, server_cpu_s=sum(map(cpu_seconds, pids)), client_cpu_s=0)


def _await_write(endpoints: Sequence[str]) -> None:
    """Tries the nodes in turn, because the backoff of a library would add to the time."""
    for endpoint in cycle(endpoints):
        with grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)]) as channel:
            try:
                kv_pb2_grpc.KvServiceStub(channel).Put(kv_pb2.PutRequest(key=b"key"), timeout=1)
            except grpc.RpcError:
                time.sleep(_POLL_S / len(endpoints))
            else:
                return


def _start_kvraft(directory: Path, load: Load) -> Sample:
    count = NODES if load.work == "dev" else 1
    ports, data = free_ports(2 * count), directory / "data"
    members = loopback_members(count, ports[0])
    if load.work == "dev":
        command = [*PROGRAM, "dev", f"--data-dir={data}", f"--base-port={ports[0]}"]
    else:
        command = serve_command(node_id=1, cluster_name="bench", data_directory=data, members=members)
    began_s = time.perf_counter()
    with running([command], ports[::2], directory) as pids:
        _await_write([member.client_address for member in members.values()])
        return _since(began_s, pids)


def _encoded(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


def _start_etcd(directory: Path, load: Load) -> Sample:
    began_s = time.perf_counter()
    with etcd.nodes(directory, NODES if load.work == "dev" else 1) as nodes:
        call_etcd(nodes.endpoints[0], "kv/put", {"key": _encoded("key")})
        return _since(began_s, nodes.pids)


def _restore_kvraft(backup: Path, prefix: str, directory: Path, load: Load) -> Sample:
    host, meter = Host(directory), Meter((), children_cpu_s)
    host.restore("restored", str(backup), "--accept-resurrection")
    sample = meter.sample(1)
    with host.node("restored") as client:
        expect("keys", client.kv.count(KeyRange.prefix(prefix.encode())).count, load.size)
    return sample


def _restore_etcd(backup: Path, prefix: str, directory: Path, load: Load) -> Sample:
    command = ["etcdutl", "snapshot", "restore", str(backup), f"--data-dir={directory}/n0"]
    meter = Meter((), children_cpu_s)
    subprocess.run(command, check=True, capture_output=True)
    sample = meter.sample(1)
    request = {"key": _encoded(prefix), "range_end": _encoded(f"{prefix}~"), "count_only": True}
    with etcd.nodes(directory, 1) as nodes:
        expect("keys", int(call_etcd(nodes.endpoints[0], "kv/range", request)["count"]), load.size)
    return sample


def _in_new_directory(perform: Callable[[Path, Load], Sample], load: Load) -> Sample:
    with scratch() as directory:
        return perform(directory, load)


@contextmanager
def _starting(start: Callable[[Path, Load], Sample], _site: Site, load: Load) -> Iterator[Round]:
    """The work is `dev` for three nodes, or `serve` for one."""
    yield partial(_in_new_directory, start, load)


@contextmanager
def _restoring(
    tool: commands.Tool, restore: Callable[[Path, str, Path, Load], Sample], site: Site, load: Load
) -> Iterator[Round]:
    with scratch() as directory:
        shell = commands.Shell(tool, site, load, directory)
        shell.use_shared_range()
        shell.run("backup")
        yield partial(_in_new_directory, partial(restore, shell.file, shell.prefix), load)


start_kvraft = partial(_starting, _start_kvraft)
start_etcd = partial(_starting, _start_etcd)
restore_kvraft = partial(_restoring, commands.KVCTL, _restore_kvraft)
restore_etcd = partial(_restoring, commands.ETCDCTL, _restore_etcd)
