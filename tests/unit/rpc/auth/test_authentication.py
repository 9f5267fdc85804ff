"""Who a caller is taken for."""

from __future__ import annotations

import asyncio
from hashlib import sha256
from typing import Any

import pytest

from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core import keys
from kvraft.rpc.admission.callers import Permissions
from kvraft.rpc.admission.calls import Call, Calls
from kvraft.rpc.auth.authentication import Authority, Refused
from kvraft.rpc.auth.permissions import Rights
from kvraft.rpc.core import token_clock
from kvraft.v1 import auth_pb2, kv_pb2
from tests.unit.rpc.fake_node import FakeNode

GET = operations()[kv_pb2.GetRequest]


class Caller:
    """A call's context, as far as it says who calls."""

    def __init__(self, *, header: str = "", certificate: str = "", peer: str = "ipv4:10.0.0.9:1") -> None:
        self._header = header
        self._certificate = certificate
        self._peer = peer

    def peer(self) -> str:
        return self._peer

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return (("user-agent", "test"), ("authorization", self._header)) if self._header else ()

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"x509_common_name": [self._certificate.encode()]} if self._certificate else {}


@pytest.fixture
def node() -> FakeNode:
    """With rights enabled, the principals ann and bob, and a token of ann's that ends at 1 s."""
    node = FakeNode()
    token = auth_pb2.Token(principal="ann", expire_time={"seconds": 1})
    rows = {
        keys.AUTH: row_pb2.AuthRow(enabled=True, revision=1),
        keys.principal_key("ann"): auth_pb2.Principal(name="ann", roles=["viewer"]),
        keys.principal_key("bob"): auth_pb2.Principal(name="bob", roles=["service", "deleted"]),
        keys.token_key(sha256(b"t0ken").digest()): token,
    }
    for row_key, row in rows.items():
        node.state.put(row_key, row.SerializeToString(), None)
    return node


async def authenticate(authority: Authority, caller: Any) -> Permissions | None:
    call = Call(Calls(), caller.peer())
    call.context = caller
    await authority.authenticate(call, GET)
    return call.permissions


def authenticated(node: FakeNode, caller: Caller) -> str | Reason:
    """The principal, or why there is none."""
    permissions = asyncio.run(authenticate(Authority(node), caller))
    assert isinstance(permissions, (Rights, Refused))
    return permissions.reason if isinstance(permissions, Refused) else permissions.principal


@pytest.mark.parametrize(
    ("shown", "principal"),
    [
        ({}, Reason.CREDENTIALS_MISSING),
        ({"header": "Bearer t0ken"}, "ann"),
        ({"header": "bearer t0ken"}, "ann"),
        ({"header": "t0ken"}, "ann"),
        ({"header": "Bearer t0ken "}, Reason.CREDENTIALS_INVALID),
        ({"header": "Bearer other"}, Reason.CREDENTIALS_INVALID),
        ({"certificate": "bob", "header": "x" * 1_000_000}, Reason.CREDENTIALS_INVALID),
        ({"certificate": "bob"}, "bob"),
        ({"certificate": "eve"}, Reason.CREDENTIALS_MISSING),
        ({"certificate": "bob", "header": "Bearer t0ken"}, "ann"),
        ({"certificate": "bob", "header": "Bearer other"}, Reason.CREDENTIALS_INVALID),
        ({"certificate": "bob", "header": "Bearer anonymous"}, Reason.CREDENTIALS_MISSING),
        ({"peer": "unix:"}, "local"),
    ],
)
def test_token_takes_precedence_over_a_certificate(
    node: FakeNode, shown: dict[str, Any], principal: str
) -> None:
    node.wall_ms = 999
    assert authenticated(node, Caller(**shown)) == principal


def test_auth_change_applies_to_the_next_call(node: FakeNode) -> None:
    async def story() -> list[str | None]:
        authority, told = Authority(node), list[str | None]()
        for is_enabled in (True, False, True):
            row = row_pb2.AuthRow(enabled=is_enabled, revision=2)
            node.state.put(keys.AUTH, row.SerializeToString(), None)
            permissions = await authenticate(authority, Caller(certificate="bob"))
            told.append(None if permissions is None else permissions.caller.name)
        return told

    assert asyncio.run(story()) == ["bob", None, "bob"]


def test_an_expired_token_ends_its_streams(node: FakeNode) -> None:
    async def story() -> list[Reason | None]:
        authority, calls, ended = Authority(node), Calls(), list[Reason | None]()

        async def call(caller: Caller) -> None:
            call = calls.enter(caller)  # type: ignore[arg-type]
            calls.streams.add(call)
            call.is_stream = True
            await authority.authenticate(call, GET)
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                ended.append(None if call.ended_by is None else call.ended_by.reason)

        node.wall_ms = 999
        callers = (Caller(header="t0ken"), Caller(certificate="bob"))
        tasks = [asyncio.create_task(call(caller)) for caller in callers]
        await asyncio.sleep(0)
        authority.poll(calls.streams)
        await asyncio.sleep(0)
        assert ended == []
        node.wall_ms = 1_000
        authority.poll(calls.streams)
        await asyncio.wait(tasks[:1])
        # Bob's rights become others.
        node.machine.skip_to(2)
        row = auth_pb2.Principal(name="bob", roles=["viewer"]).SerializeToString()
        node.state.put(keys.principal_key("bob"), row, None)
        node.state.put(keys.AUTH, row_pb2.AuthRow(enabled=True, revision=2).SerializeToString(), None)
        authority.poll(calls.streams)
        await asyncio.wait(tasks)
        return ended

    assert asyncio.run(story()) == [Reason.RIGHTS_CHANGED, Reason.RIGHTS_CHANGED]


def test_stream_continues_with_a_token_renewed_on_its_connection(node: FakeNode) -> None:
    next_token = auth_pb2.Token(principal="ann", expire_time={"seconds": 100})
    node.state.put(keys.token_key(sha256(b"next").digest()), next_token.SerializeToString(), None)
    other = "ipv4:10.0.0.9:2"

    async def story() -> None:
        authority, calls, ended = Authority(node), Calls(), list[str]()

        async def stream(caller: Caller) -> None:
            call = calls.enter(caller)  # type: ignore[arg-type]
            calls.streams.add(call)
            call.is_stream = True
            await authority.authenticate(call, GET)
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                ended.append(caller.peer())

        tasks = [
            asyncio.create_task(stream(caller))
            for caller in (Caller(header="t0ken"), Caller(header="t0ken", peer=other))
        ]
        await asyncio.sleep(0)
        await authenticate(authority, Caller(header="next"))
        node.wall_ms = 1_000
        authority.poll(calls.streams)
        await asyncio.wait(tasks[1:])
        authority.poll(calls.streams)
        for task in tasks:
            task.cancel()
        assert ended == [other]
        await asyncio.wait(tasks)

    asyncio.run(story())


@pytest.mark.parametrize(
    ("replicated_ms", "wall_ms", "expires"),
    [(500, 999, False), (500, 1_000, True), (500, 5_500, True), (500, 5_501, False), (1_000, 0, True)],
)
def test_a_token_expires_by_replicated_time_or_a_plausible_wall_clock(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, replicated_ms: int, wall_ms: int, expires: bool
) -> None:
    caller: Any = Caller(header="t0ken")
    node.wall_ms = 500
    open_call = Call(Calls(), caller.peer())
    open_call.context = caller
    asyncio.run(Authority(node).authenticate(open_call, GET))

    node.wall_ms = replicated_ms
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: wall_ms)
    assert authenticated(node, caller) == (Reason.CREDENTIALS_INVALID if expires else "ann")
    assert open_call.is_lapsed() == expires
