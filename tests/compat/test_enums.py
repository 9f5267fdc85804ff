"""An enum value that is added later does not break the Python library of a release."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import grpc
import pytest
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto

from kvraft.api.operations import contract
from kvraft.client import Client, Grant, KvraftError
from kvraft.v1 import auth_pb2, auth_pb2_grpc, operation_pb2
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually
from tests.compat.releases import COMMITS, Tree
from tests.compat.test_proto_builds import released_files
from tests.unit.cli.served import Served, serving

HANDLED = {
    "RESOURCE_PUSH_FEED": "replaced by `kvraft.rpc.admission.old_clients`",
    "RESOURCE_CHANGE_FEED": "replaced by `kvraft.rpc.admission.old_clients`",
    "CHANGE_KIND_REACTION": "is recorded only for a subscription that names it",
    "SPACE_PROTECTS": "occurs only in the options of `protos/`, and in no request or response",
    **dict.fromkeys(("STEP_CLAIM", "STEP_SAVE", "STEP_RELEASE"), "occur only in an internal command"),
}
"""Added values that a released library cannot decode, and why it does not receive them."""
OPEN = {
    "AlarmKind": "cluster_pb2.Alarm(kind=99)",
    "ContentType": "message_pb2.Message(content_type=99)",
    "AuditEntry.Action": "admin_pb2.AuditEntry(action=99)",
}
"""Enums that may grow, because every released library decodes an unknown value. The exception, the audit
actions of 0.1.0, is listed in CHANGELOG.md."""

DECODE = """
import kvraft.client
from kvraft.v1 import admin_pb2, cluster_pb2, message_pb2
message = {message}
print(getattr(kvraft.client, type(message).__name__).of(message))
"""
REWRITE_ROLE = """
import sys
from kvraft.client import Grant, SyncClient
with SyncClient(sys.argv[1]) as client:
    (role,) = [each for each in client.auth.get().roles if each.name == "worker"]
    client.auth.update_role("worker", [*role.grants, Grant.parse("read:cluster")])
"""
READ_OWN_GRANTS = """
import sys
from pathlib import Path
from kvraft.client import SyncClient, TlsFiles
endpoints, token, *files = sys.argv[1:]
tls = TlsFiles(**dict(zip(("ca_file", "cert_file", "key_file"), map(Path, files))))
with SyncClient(endpoints, tls=tls, token=token) as client:
    for grant in client.auth.who_am_i().grants:
        print(grant, client.auth.can(grant), grant in client.auth.get().roles[-1].grants)
"""


def _values(
    scopes: Iterable[FileDescriptorProto | DescriptorProto], prefix: str = ""
) -> set[tuple[str, str]]:
    """Returns the enum and the name of every value."""
    values: set[tuple[str, str]] = set()
    for scope in scopes:
        values |= {(prefix + enum.name, value.name) for enum in scope.enum_type for value in enum.value}
        for message in scope.nested_type if isinstance(scope, DescriptorProto) else scope.message_type:
            values |= _values([message], f"{prefix}{message.name}.")
    return values


@pytest.mark.parametrize("version", COMMITS)
def test_only_open_enums_have_grown(version: str) -> None:
    released = _values(released_files(version).values())
    current = _values(FileDescriptorProto.FromString(file.serialized_pb) for file in contract())
    closed = {enum for enum, _ in released} - set(OPEN)
    added = {value for enum, value in current - released if enum in closed}
    assert added - set(HANDLED) == set(), "released clients may crash on these: see OPEN and HANDLED"


@pytest.mark.parametrize("version", COMMITS)
def test_a_release_decodes_unknown_values_of_open_enums(releases: dict[str, Tree], version: str) -> None:
    messages = [each for enum, each in OPEN.items() if (version, enum) != ("0.1.0", "AuditEntry.Action")]
    printed = releases[version].python("-c", "".join(DECODE.format(message=each) for each in messages))
    decoded = printed.splitlines()
    assert len(decoded) == len(messages)
    assert all("'unknown'>" in each or "'opaque'>" in each for each in decoded), decoded


@pytest.fixture
def served() -> Iterator[Served]:
    with serving() as served:
        assert served.run("upgrade", "finalize").exit_code == 0
        assert served.run("role", "set", "worker", "write:push-feed").exit_code == 0
        yield served


def _grants(served: Served) -> tuple[Grant, ...]:
    with served.client() as client:
        (role,) = [each for each in client.auth.get().roles if each.name == "worker"]
    return role.grants


def test_kvctl_of_0_2_0_lists_auth_with_a_push_feed_role(releases: dict[str, Tree], served: Served) -> None:
    commands = [([noun, "list"], "") for noun in ("role", "principal", "token", "issuer")]
    runner = Path(__file__).with_name("kvctl_runner.py")
    results = json.loads(releases["0.2.0"].python(runner, served.node.endpoints, stdin=json.dumps(commands)))
    assert [code for code, _ in results] == [0, 0, 0, 0]
    assert "write:users:<push-feed>" in results[0][1]


@pytest.mark.parametrize("version", ["0.2.0", "0.3.0"])
def test_a_release_that_rewrites_a_role_keeps_its_push_feed_grant(
    releases: dict[str, Tree], served: Served, version: str
) -> None:
    releases[version].python("-c", REWRITE_ROLE, served.node.endpoints)
    assert _grants(served) == (Grant.parse("write:push-feed"), Grant.parse("read:cluster"))


def test_other_clients_receive_the_push_feed_grant(served: Served) -> None:
    assert _grants(served) == (Grant.parse("write:push-feed"),)
    with grpc.insecure_channel(served.node.endpoints) as channel:
        response = auth_pb2_grpc.AuthServiceStub(channel).GetAuth(auth_pb2.GetAuthRequest())
    assert response.roles[-1].grants[0].resource == operation_pb2.RESOURCE_PUSH_FEED


def test_0_2_0_reads_a_push_feed_grant_through_another_cell(
    releases: dict[str, Tree], tmp_path: Path
) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.admin() as admin:
            await admin.auth.update_role("worker", [Grant.parse("write:push-feed"), Grant.parse("read:auth")])
            await admin.auth.update_principal("worker", ["worker"])
            token = (await admin.auth.create_token("worker")).token
            async with cells.client(1, token=token) as client:
                await eventually(partial(_is_worker, client), "the token reaches cell 1")
            tls = cells[0].tls
            arguments = [cells[1].endpoints, token, tls.ca_file, tls.cert_file, tls.key_file]
            printed = releases["0.2.0"].python("-c", READ_OWN_GRANTS, *arguments)
            assert printed.splitlines() == ["write:users:<push-feed> True True", "read:auth True True"]

    asyncio.run(story())


async def _is_worker(client: Client) -> bool:
    with suppress(KvraftError):
        return Grant.parse("write:push-feed") in (await client.auth.who_am_i()).grants
    return False
