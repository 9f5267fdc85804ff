"""Changes of tokens and roles, made in cell 0, take effect in every cell."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator
from contextlib import AsyncExitStack

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2

from kvraft.client import Client, Grant
from kvraft.client.auth import CreateTokenResult
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1 import kv_pb2
from tests.cluster.cells.test_cell_reads import PHONE, Receiver, TwoCells, code_of
from tests.cluster.programs.pause_at_step import Pauses
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually

ROUTES = list(itertools.product((0, 1), repeat=2))
"""The cell that accepts a call, and the cell that owns its user."""


class Secured(TwoCells):
    """Two cells of one node each."""

    pauses: Pauses
    admin: Client

    async def new_token(self, name: str) -> CreateTokenResult:
        """Creates a role, a principal and a token."""
        auth = self.admin.auth
        await auth.update_role(name, [Grant.parse("write:users:"), Grant.parse("write:keys:chat/")])
        await auth.update_principal(name, [name])
        return await auth.create_token(name)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    async def start() -> Secured:
        cells = Cells(tmp_path_factory.mktemp("cells"), auth=True)
        pauses = Pauses(cells.directory / "pauses")
        cells[0].programs[1] = pauses.program
        await stack.enter_async_context(cells)
        await cells.move_shards(0, 1, 64)
        credentials = CallerCredentials(cells[0].tls).current
        channels = [grpc.aio.secure_channel(each.members[1].client_address, credentials) for each in cells]
        site = Secured(runner, cells, [await stack.enter_async_context(each) for each in channels])
        site.pauses, site.admin = pauses, await stack.enter_async_context(cells.admin())
        return site

    stack = AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            yield runner.run(start())
        finally:
            runner.run(stack.aclose())


@pytest.mark.parametrize("call", ["read", "write", "stream"])
@pytest.mark.parametrize(("entry", "owner"), [(0, 1), (1, 0), (1, 1)])
def test_a_new_token_works_before_it_is_replicated(site: Secured, entry: int, owner: int, call: str) -> None:
    """Cell 0 pushes no auth rows meanwhile, so cell 1 must fetch them. The caller does not retry."""

    async def story() -> None:
        name = f"new-{entry}-{owner}-{call}"
        user_id = await site.user(owner, name)
        epoch = await site.open_session(user_id)
        caller = site.at(entry, (await site.new_token(name)).token)

        async def is_paused() -> bool:
            return site.pauses.is_reached("copy_auth")

        await eventually(is_paused, "the replication of auth rows pauses")
        if call == "read":
            assert [each.device_id for each in (await caller("ListDevices", user_id=user_id)).devices] == [
                PHONE
            ]
        elif call == "write":
            await caller("RegisterDevice", user_id=user_id, device_id="tablet")
            assert len((await site.service("ListDevices", user_id=user_id)).devices) == 2
        else:
            receiver = Receiver(caller)
            await receiver.attach(1, user_id, epoch)
            await site.send("hello", user_id=user_id)
            assert (await receiver.next(1, "delivery")).message.payload == b"hello"
            receiver.call.cancel()

    site.pauses.before("copy_auth")
    try:
        site.runner.run(story())
    finally:
        site.pauses.resume("copy_auth")


async def open_streams(site: Secured, name: str, token: str) -> list[grpc.aio.StreamStreamCall]:
    """Opens an idle receive stream on each route, and a watch in each cell."""
    calls = []
    for entry, owner in ROUTES:
        user_id, receiver = await site.user(owner, f"{name}-{entry}"), Receiver(site.at(entry, token))
        await receiver.attach(1, user_id, await site.open_session(user_id))
        calls.append(receiver.call)
    for entry in (0, 1):
        watch = site.at(entry, token)("Watch")
        await watch.write(kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"prefix": b"chat/"}}))
        await watch.read()
        calls.append(watch)
    return calls


async def reason_of_end(call: grpc.aio.StreamStreamCall) -> str:
    async def drain() -> None:
        while await call.read() is not grpc.aio.EOF:
            pass

    with pytest.raises(grpc.aio.AioRpcError) as ended:
        await drain()
    status = status_pb2.Status.FromString(ended.value.trailing_metadata()["grpc-status-details-bin"])
    return error_details_pb2.ErrorInfo.FromString(status.details[0].value).reason


@pytest.mark.parametrize("deleted", ["token", "role", "principal"])
def test_a_deletion_ends_calls_and_streams_in_every_cell(site: Secured, deleted: str) -> None:
    async def story() -> None:
        name, auth = f"deleted-{deleted}", site.admin.auth
        created = await site.new_token(name)
        streams = await open_streams(site, name, created.token)
        bystander_id, bystander = await site.user(1, f"other-{deleted}"), Receiver(site.service)
        await bystander.attach(1, bystander_id, await site.open_session(bystander_id))

        if deleted == "token":
            await auth.delete_token(created.token_id)
        elif deleted == "role":
            await auth.delete_role(name)
        else:
            await auth.delete_principal(name)

        # The end of its streams also shows that a cell has applied the deletion.
        assert [await reason_of_end(each) for each in streams] == ["RIGHTS_CHANGED"] * len(streams)
        code = grpc.StatusCode.PERMISSION_DENIED if deleted == "role" else grpc.StatusCode.UNAUTHENTICATED
        for entry, owner in ROUTES:
            caller, user_id = site.at(entry, created.token), await site.user(owner, name)
            assert await code_of(caller("ListDevices", user_id=user_id)) is code
            assert await code_of(caller("RegisterDevice", user_id=user_id, device_id="tablet")) is code
            assert await code_of(caller("Put", key=b"chat/key")) is code
            assert len((await site.service("ListDevices", user_id=user_id)).devices) == 1
        await site.send("unaffected", user_id=bystander_id)
        assert (await bystander.next(1, "delivery")).message.payload == b"unaffected"
        bystander.call.cancel()

    site.runner.run(story())
