"""The programs of 0.7.0 and of 0.8.0 both work. Where they conflict, the latter need `defaults = "0.8"`.

`behavior` runs these releases' own tests. The programs here are those that no test of 0.7.0 had.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

from kvraft.api import advice, recommended
from kvraft.client import Grant
from kvraft.etcd.server import EtcdServer
from kvraft.etcd.v3 import rpc_pb2, rpc_pb2_grpc
from kvraft.local.ports import free_ports
from kvraft.proxy.backend import Backend
from kvraft.v1 import cluster_pb2
from tests.cluster.support.fronts import bearer, secured_front
from tests.cluster.support.harness import PATIENCE_S, Cluster
from tests.compat.releases import Tree
from tests.support.fakes.hook_back_end import ALLOW, running_back_end
from tests.support.fakes.kv_server import FakeNode, FakeServer
from tests.unit.cli.served import run_at

HERE = Path(__file__).parent
DEFAULTS = {"0.7.0": None, "0.8.0": "0.8"}
"""The configuration that each release's programs run with."""
REPORTS = ("status", "status --check", "alarm list", "health")

each_release = pytest.mark.parametrize("version", DEFAULTS)


def flags_of(version: str) -> list[str]:
    return [f"--defaults={release}", "--no-require-auth"] if (release := DEFAULTS[version]) else []


@pytest.fixture
def members() -> Iterator[list[FakeServer]]:
    """Three members, of which only the last has an alarm."""
    with ExitStack() as stack:
        servers = [stack.enter_context(FakeServer(FakeNode(member_id=number))) for number in (1, 2, 3)]
        listed = [
            cluster_pb2.Member(id=each.node.member_id, client_address=each.endpoint) for each in servers
        ]
        for server in servers:
            server.node.members = listed
        servers[2].node.advisory_alarms.append(cluster_pb2.Alarm(kind="ALARM_KIND_JOB_FAILED", member_id=3))
        yield servers


def shape_of(exit_code: int, output: str) -> tuple[int, list[Any]]:
    """Returns an exit code, and the node that each JSON object describes."""
    values = [json.loads(line) for line in output.splitlines()]
    objects = [each for value in values for each in (value if isinstance(value, list) else [value])]
    return exit_code, [each.get("endpoint") or each.get("member_id") for each in objects]


@pytest.mark.parametrize(("version", "is_upgraded"), [("0.7.0", True), ("0.8.0", True), ("0.8.0", False)])
def test_reports_at_one_node_equal_those_of_the_released_kvctl(
    members: list[FakeServer], releases: dict[str, Tree], version: str, is_upgraded: bool
) -> None:
    states = advice.states("node", recommended.values("node", DEFAULTS[version]))
    for server in members:
        server.node.recommended_settings = dict(states) if is_upgraded else {"pace_writes": "missing"}
    endpoint, commands = members[1].endpoint, [[*each.split(), "-o", "json"] for each in REPORTS]
    stdin = json.dumps([[each, ""] for each in commands])
    released = json.loads(releases[version].python(HERE / "kvctl_runner.py", endpoint, stdin=stdin))
    results = [run_at(endpoint, *each) for each in commands]
    assert [shape_of(each.exit_code, each.stdout) for each in results] == [
        shape_of(*each) for each in released
    ]
    assert results[REPORTS.index("status --check")].exit_code == {"0.7.0": 0, "0.8.0": 3}[version]


@pytest.mark.release(
    covered_by="sim/test_overload.py::test_callers_that_wait_for_their_responses_are_never_refused"
)
@each_release
def test_a_generated_clients_patient_burst_is_accepted(
    tmp_path: Path, releases: dict[str, Tree], version: str
) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=flags_of(version)) as cluster:
            program = HERE / "old_burst.py"
            printed = await asyncio.to_thread(releases[version].python, program, cluster.endpoints)
        assert json.loads(printed) == {"OK": 500}

    asyncio.run(story())


@pytest.mark.release(covered_by="unit/gateway/test_hook.py::test_event_id_is_the_same_only_in_retries")
def test_a_back_end_sees_a_repeated_webhook_id_only_in_a_retry(tmp_path: Path) -> None:
    """A back end of 0.7.0 rejects a repeated ID as a replay, and one of 0.8.0 recognizes a retry by it."""

    def use(cluster: Cluster) -> None:
        with running_back_end(tmp_path) as back_end, secured_front(cluster, *back_end.flags) as gateway:
            ids, ann = back_end.event_ids, bearer(cluster.user_token("ann", device_id="phone"))
            back_end.decide = lambda _: 409 if ids[-1] in ids[:-1] else ALLOW
            members, bob = "/v1/groups/club/members", {"userIds": ["bob"]}
            add, remove = ("POST", members, bob), ("DELETE", f"{members}?user_ids=bob", None)
            assert [gateway.ask(*each, ann).status for each in (add, remove, add)] == [200] * 3
            back_end.always(ALLOW)
            for _ in range(2):
                keyed = ann | {"Idempotency-Key": "the same invitation"}
                assert gateway.ask(*add, keyed).status == 200
            assert (len(set(ids)), ids[2]) == (3, ids[3])

    async def story() -> None:
        async with Cluster(tmp_path / "cluster", nodes=1, auth=True) as cluster:
            async with cluster.client() as service:
                for user in ("ann", "bob"):
                    await service.sessions.register_device(user, "phone")
                await service.groups.create("club", "ann")
            await asyncio.to_thread(use, cluster)

    asyncio.run(story())


@pytest.mark.release(
    covered_by="unit/etcd/test_compaction.py::test_by_default_a_compaction_that_can_have_no_effect_succeeds"
)
@pytest.mark.parametrize(("version", "expected"), [("0.7.0", "OK"), ("0.8.0", "PERMISSION_DENIED")])
def test_the_nodes_defaults_decide_a_compaction_by_the_writer_of_a_prefix(
    tmp_path: Path, version: str, expected: str
) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=flags_of(version)) as cluster, cluster.client() as client:
            await client.auth.update_role("app", [Grant.parse("read:keys:"), Grant.parse("write:keys:app/")])
            for name in ("admin", "app"):
                await client.auth.update_principal(name, [name])
                token = (await client.auth.create_token(name)).token
            await client.auth.enable()
            (port,) = free_ports(1)
            server = EtcdServer(Backend(cluster.endpoints, None, PATIENCE_S), [])
            address = f"127.0.0.1:{port}"
            async with server.serving(address), grpc.aio.insecure_channel(address) as channel:
                request = rpc_pb2.CompactionRequest(revision=1)
                call = rpc_pb2_grpc.KVStub(channel).Compact(request, metadata=[("token", token)])
                assert (await call.code()).name == expected

    asyncio.run(story())
