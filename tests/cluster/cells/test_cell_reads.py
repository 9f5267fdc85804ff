"""Reads and streams through a cell that does not own the data, with mTLS, RBAC and end users' JWTs.

The callers are generated stubs that know one address.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf import message_factory

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.api.operations import contract
from kvraft.tls.credentials import CallerCredentials
from kvraft.transport.limits import STREAMS_MAX
from kvraft.v1 import common_pb2, kv_pb2, lease_pb2, message_pb2, pipeline_pb2
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S

METHODS = {
    method.name: method
    for file in contract()
    for service in file.services_by_name.values()
    for method in service.methods
}
PHONE = "phone"


class Caller:
    """Calls any RPC by name at one node."""

    def __init__(self, channel: grpc.aio.Channel, token: str | None, client_id: str = "") -> None:
        self._channel = channel
        self._headers = [("authorization", f"Bearer {token}")]
        if client_id:
            self._headers.append((CLIENT_HEADER, client_id))

    def __call__(self, name: str, /, **fields: Any) -> Any:
        method = METHODS[name]
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        kind = "_".join(
            "stream" if is_stream else "unary"
            for is_stream in (method.client_streaming, method.server_streaming)
        )
        start = getattr(self._channel, kind)(
            f"/{method.containing_service.full_name}/{name}", request.SerializeToString, response.FromString
        )
        requests = () if method.client_streaming else (request(**fields),)
        return start(*requests, metadata=self._headers, timeout=PATIENCE_S)


class TwoCells:
    """Two cells. Cell 1 has two ranges of shards."""

    def __init__(self, runner: asyncio.Runner, cells: Cells, channels: list[grpc.aio.Channel]) -> None:
        self.runner = runner
        self.cells = cells
        self._channels = channels
        self.service = self.at(0)

    def at(self, cell_id: int, token: str | None = None, client_id: str = "") -> Caller:
        return Caller(self._channels[cell_id], token or self.cells[0].service_token, client_id)

    def as_user(self, cell_id: int, user_id: str) -> Caller:
        return self.at(cell_id, self.cells[0].user_token(user_id))

    async def user(self, cell_id: int, prefix: str) -> str:
        user_id = await self.cells.user_in(cell_id, prefix)
        await self.service("RegisterDevice", user_id=user_id, device_id=PHONE)
        return user_id

    async def lease(self) -> int:
        return (await self.service("GrantLease", ttl_ms=600_000)).lease.lease_id

    async def open_session(self, user_id: str, lease_id: int = 0) -> int:
        lease_id = lease_id or await self.lease()
        return (
            await self.service("OpenSession", user_id=user_id, device_id=PHONE, lease_id=lease_id)
        ).session.epoch

    async def send(self, text: str, sender_id: str = "sender", **to: str) -> None:
        message_id = f"{text}-{''.join(to.values())}"
        await self.service(
            "SendMessage",
            keep_history="group_id" in to,
            message={
                "message_id": message_id,
                "sender_id": sender_id,
                "content_type": "CONTENT_TYPE_TEXT",
                "payload": text.encode(),
                **to,
            },
        )

    async def group(self, cell_id: int, prefix: str, owner_id: str, *member_ids: str) -> str:
        group_id = await self.cells.user_in(cell_id, prefix)
        await self.service(
            "CreateGroup",
            group={"group_id": group_id, "title": "Title", "history_retention": {"max_messages": 1_000}},
            owner_id=owner_id,
        )
        await self.service("AddGroupMembers", group_id=group_id, actor_id=owner_id, user_ids=member_ids)
        await self.cells.settled()
        return group_id


class Receiver:
    """A ReceiveMessages stream."""

    def __init__(self, caller: Caller) -> None:
        self.call = caller("ReceiveMessages")
        self._events: list[message_pb2.ReceiveEvent] = []

    async def command(self, **command: Any) -> None:
        await self.call.write(message_pb2.ReceiveMessagesRequest(commands=[command]))

    async def attach(self, attachment_id: int, user_id: str, epoch: int) -> None:
        await self.command(
            attach={"attachment_id": attachment_id, "user_id": user_id, "device_id": PHONE, "epoch": epoch}
        )
        await self.next(attachment_id, "attached")

    async def next(self, attachment_id: int, kind: str) -> Any:
        """Returns an attachment's next event other than `queue_empty`, which must be of this kind."""
        while not (found := [each for each in self._events if each.attachment_id == attachment_id]):
            self._events += [
                each for each in (await self.call.read()).events if not each.HasField("queue_empty")
            ]
        self._events.remove(found[0])
        assert found[0].WhichOneof("event") == kind, found[0]
        return getattr(found[0], kind)


async def code_of(call: Any) -> grpc.StatusCode:
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await call
    return refused.value.code()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TwoCells]:
    async def start() -> TwoCells:
        cells = await stack.enter_async_context(Cells(tmp_path_factory.mktemp("cells"), auth=True))
        for first in (128, 640):
            await cells.move_shards(first, 1, 64, wait=False)
        await cells.moved()
        credentials = CallerCredentials(cells[0].tls).current
        channels = [grpc.aio.secure_channel(each.members[1].client_address, credentials) for each in cells]
        return TwoCells(runner, cells, [await stack.enter_async_context(each) for each in channels])

    stack = AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            yield runner.run(start())
        finally:
            runner.run(stack.aclose())


def on_site(test: Callable[[TwoCells], Coroutine[Any, Any, None]]) -> Callable[[TwoCells], None]:
    """Runs a test in the event loop of the shared cluster."""

    def run(site: TwoCells) -> None:
        site.runner.run(test(site))

    return run


@on_site
async def test_the_owner_answers_under_the_header_of_the_contacted_node(site: TwoCells) -> None:
    ann, bob = await site.user(1, "owner"), await site.user(0, "stranger")
    as_ann = site.as_user(0, ann)
    listed = await as_ann(
        "ListDevices", user_id=ann, consistency=common_pb2.CONSISTENCY_AT_LEAST, min_revision=1 << 40
    )
    assert [each.device_id for each in listed.devices] == [PHONE]
    assert listed.header.cluster_id == (await site.service("Status")).header.cluster_id
    assert await code_of(as_ann("GetContact", user_id=ann, contact_id=bob)) is grpc.StatusCode.NOT_FOUND
    assert (
        await code_of(site.as_user(0, bob)("ListDevices", user_id=ann)) is grpc.StatusCode.PERMISSION_DENIED
    )
    carried = {
        "method": "/kvraft.v1.SessionService/ListDevices",
        "request": message_factory.GetMessageClass(METHODS["ListDevices"].input_type)(
            user_id=ann
        ).SerializeToString(),
    }
    (answer,) = (await as_ann("BatchCall", calls=[carried]).read()).answers
    assert type(listed).FromString(answer.response).devices == listed.devices


@on_site
async def test_keys_and_leases_are_served_from_cell_0(site: TwoCells) -> None:
    other = site.at(1, site.cells[0].admin_token)
    watch = other("Watch")
    await watch.write(kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"prefix": b"k"}}))
    await watch.read()
    revision = (await other("Put", key=b"key", value=b"value")).header.revision
    assert b"value" in (await watch.read()).SerializeToString()
    watch.cancel()
    assert (await other("Get", key=b"key")).kv.mod_revision == revision
    assert [each.key async for page in other("StreamRange", range={"prefix": b"k"}) for each in page.kvs] == [
        b"key"
    ]
    pipeline = other("Pipeline")
    await pipeline.write(pipeline_pb2.PipelineRequest(tag=1, reads={"keys": [b"absent", b"key"]}))
    assert [each.kv.value for each in (await pipeline.read()).values] == [b"", b"value"]
    pipeline.cancel()
    lease_id, renewals = await site.lease(), site.at(1)("KeepAliveLeases")
    assert (await site.at(1)("KeepAliveLease", lease_id=lease_id)).ttl_ms == 600_000
    await renewals.write(lease_pb2.KeepAliveLeasesRequest(lease_ids=[lease_id]))
    await renewals.done_writing()
    assert [each.renewals[0].ttl_ms async for each in renewals] == [600_000]


@on_site
async def test_a_group_in_another_cell_is_read_by_its_members_only(site: TwoCells) -> None:
    ann, bob, eve = await site.user(0, "member"), await site.user(1, "member"), await site.user(0, "outsider")
    group_id = await site.group(1, "group", bob, ann)
    texts = [f"text {number}" for number in range(12)]
    for text in texts:
        await site.send(text, bob, group_id=group_id)
    await site.cells.settled()
    for cell_id in (0, 1):
        member, outsider = site.as_user(cell_id, ann), site.as_user(cell_id, eve)
        assert (await member("GetGroup", group_id=group_id)).group.title == "Title"
        for name in ("GetGroup", "ListGroupMembers"):
            assert await code_of(outsider(name, group_id=group_id)) is grpc.StatusCode.PERMISSION_DENIED
        assert [each.group_id for each in (await member("ListUserGroups", user_id=ann)).groups] == [group_id]
        entries = (await member("ListHistory", user_id=ann, group_id=group_id)).entries
        assert [each.message.payload.decode() for each in reversed(entries) if each.message.payload] == texts
        (conversation,) = (await member("ListConversations", user_id=ann)).conversations
        assert conversation.unread_count == len(texts)
        assert (await member("GetConversation", user_id=ann, group_id=group_id)).conversation == conversation
    export = site.at(1, site.cells[0].admin_token)("ExportUser", user_id=ann)
    lines = [json.loads(line) async for piece in export for line in piece.lines.splitlines()]
    assert [line["title"] for line in lines if line["kind"] == "group"] == ["Title"]
    assert lines[-1]["counts"]["history_entry"] == len(entries)


@on_site
async def test_lists_cover_all_cells_page_by_page(site: TwoCells) -> None:
    lease_id = await site.lease()
    users = [await site.user(number % 2, f"listed{number}-") for number in range(5)]
    for user_id in users:
        await site.open_session(user_id, lease_id)
    for name, field, query in (
        ("ListSessions", "sessions", {"lease_id": lease_id}),
        ("ListQueues", "queues", {}),
    ):
        for page_size in (1, 2, 1_000):
            found, token = list[str](), ""
            while True:
                page = await site.at(1)(name, page_size=page_size, page_token=token, **query)
                found += [each.user_id for each in getattr(page, field)]
                if not (token := page.next_page_token):
                    break
                assert len(getattr(page, field)) == page_size
            assert sorted(each for each in found if each.startswith("listed")) == sorted(users)
    await site.cells.settled()
    revision = (await site.at(1)("ListSessions", lease_id=lease_id)).header.revision
    watch = site.at(1)("WatchSessions", lease_id=lease_id, from_revision=revision + 1)
    await watch.read()
    await site.service("RevokeSessions", user_id=users[1])
    while not (events := (await watch.read()).events):
        pass
    assert [each.session.user_id for each in events] == [users[1]]
    watch.cancel()


@on_site
async def test_presence_follows_moves_and_respects_blocks(site: TwoCells) -> None:
    ann, bob = await site.user(0, "viewer"), await site.user(1, "seen")
    viewer = site.as_user(0, ann)
    watch = viewer("WatchPresence", user_ids=[ann, bob])

    async def change() -> dict[str, bool]:
        return {each.user_id: each.online for each in (await watch.read()).presences}

    assert await change() == {ann: False, bob: False}
    await site.open_session(bob)
    assert await change() == {bob: True}
    assert [each.online for each in (await viewer("GetPresence", user_ids=[ann, bob])).presences] == [
        False,
        True,
    ]
    await site.cells.move(bob, 0)
    await site.service("BlockUser", user_id=bob, blocked_id=ann)
    assert await change() == {bob: False}
    await site.cells.move(bob, 1)
    assert not (await viewer("GetPresence", user_ids=[bob])).presences[0].online
    await site.service("UnblockUser", user_id=bob, blocked_id=ann)
    assert await change() == {bob: True}
    watch.cancel()


@on_site
async def test_an_address_book_and_its_users_are_served_by_any_cell(site: TwoCells) -> None:
    ann, bob = await site.user(1, "uploader"), await site.user(0, "listed")
    user_ids = [*(f"nobody{each}" for each in range(998)), ann, bob]
    book = {"user_id": ann, "updates": [{"contact": {"contact_id": each}} for each in user_ids]}
    phone, request_id = site.as_user(0, ann), {"idempotency_key": bytes(16)}
    assert (await phone("UploadContacts", request_id=request_id, **book)).changed == 1_000
    await phone("DeleteContact", user_id=ann, contact_id=bob)
    assert (await phone("UploadContacts", request_id=request_id, **book)).changed == 0
    assert (await phone("UploadContacts", **book)).changed == 1
    assert (await site.service("FindUsers", user_ids=user_ids)).user_ids == [ann, bob]
    with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
        await phone("FindUsers", user_ids=[bob])


@on_site
async def test_a_waiting_pull_follows_a_move(site: TwoCells) -> None:
    ann = await site.user(1, "puller")
    pulls = [
        site.as_user(cell_id, ann)("PullMessages", user_id=ann, device_id=PHONE, wait={"seconds": 20})
        for cell_id in (0, 1)
    ]
    await site.cells.move(ann, 0)
    await site.send("late", user_id=ann)
    assert [[each.message.payload for each in (await pull).deliveries] for pull in pulls] == [[b"late"]] * 2


@on_site
async def test_one_stream_receives_from_both_cells_and_attaches_again_after_a_move(site: TwoCells) -> None:
    users = {1: await site.user(0, "near"), 2: await site.user(1, "far")}
    epochs = {number: await site.open_session(user_id) for number, user_id in users.items()}
    receiver = Receiver(site.at(0))
    for moved, cell_id in ((2, 0), (1, 1), (1, 0)):
        for number, user_id in users.items():
            await receiver.attach(number, user_id, epochs[number])
        text = f"before {moved} moves to {cell_id}"
        for number, user_id in users.items():
            await site.send(text, user_id=user_id)
            delivery = await receiver.next(number, "delivery")
            if delivery.message.payload.decode() != text:  # the previous round left it unacknowledged
                assert delivery.attempt == 1
                await receiver.command(acknowledge={"attachment_id": number, "through_seq": delivery.seq})
                assert (await receiver.next(number, "delivery")).message.payload.decode() == text
                assert (await receiver.next(number, "ack_confirmed")).ack_floor == delivery.seq
        await site.cells.move(users[moved], cell_id)
        assert [(await receiver.next(number, "closed")).reason for number in users] == ["NOT_LEADER"] * 2
    receiver.call.cancel()


@on_site
async def test_the_client_library_receives_in_order_across_moves(site: TwoCells) -> None:
    ann = await site.user(0, "library")
    epoch, texts = await site.open_session(ann), [str(number) for number in range(30)]

    async def send_and_move() -> None:
        for number, text in enumerate(texts):
            await site.send(text, user_id=ann)
            if number % 10 == 5:
                await site.cells.move(ann, 1 - await site.cells.owner(ann))

    received = []
    async with site.cells.client() as client, asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as tasks:
        tasks.create_task(send_and_move())
        async with aclosing(aiter(client.messages.receive(ann, PHONE, epoch=epoch))) as inbox:
            async for message in inbox:
                received.append(message.text)
                await message.ack()
                if received[-1] == texts[-1]:
                    break
    assert received == texts


@on_site
async def test_a_worker_leases_each_job_once_across_cells_and_moves(site: TwoCells) -> None:
    ann, bob = await site.user(1, "jobs"), await site.user(0, "stranger")
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await site.as_user(0, bob)("LeaseMessages", user_id=ann, device_id=PHONE)
    assert refused.value.code() == grpc.StatusCode.PERMISSION_DENIED

    lease = {"user_id": ann, "device_id": PHONE, "wait": {"seconds": 5}, "lease_duration": {"seconds": 600}}
    keyed = lease | {"request_id": {"idempotency_key": bytes(16)}}
    waiting = site.as_user(0, ann)("LeaseMessages", **keyed)
    for text in ("first", "second"):
        await site.send(text, user_id=ann)
    leased = await waiting
    assert [each.message.payload for each in leased.deliveries] == [b"first"]
    await site.cells.move(ann, 0)
    assert (await site.as_user(1, ann)("LeaseMessages", **keyed)).lease_revision == leased.lease_revision
    results = {"previous_lease_revision": leased.lease_revision, "seqs": [leased.deliveries[0].seq]}
    following = await site.at(1)("LeaseMessages", **lease, **results)
    assert [each.message.payload for each in following.deliveries] == [b"second"]
    assert not following.lost_seqs


@on_site
async def test_ephemeral_messages_reach_other_cells(site: TwoCells) -> None:
    ann, bob = await site.user(0, "typist"), await site.user(1, "reader")
    groups = [await site.group(cell_id, "typing", ann, bob) for cell_id in (0, 1)]
    epoch = await site.open_session(bob)
    await site.service("PurgeQueue", user_id=bob, device_id=PHONE)
    receiver = Receiver(site.as_user(0, bob))
    await receiver.attach(1, bob, epoch)
    for to in ({"user_id": bob}, *({"group_id": each} for each in groups)):
        message = {
            "message_id": "typing",
            "sender_id": ann,
            "content_type": "CONTENT_TYPE_TEXT",
            "payload": b"...",
            **to,
        }
        sent = await site.service(
            "SendMessage", message=message, ephemeral=True, view=message_pb2.SEND_VIEW_SERVICE
        )
        assert sent.outcome == message_pb2.SEND_OUTCOME_HANDED_OVER
        assert (await receiver.next(1, "delivery")).message.group_id == to.get("group_id", "")
    await receiver.command(detach={"attachment_id": 1})
    await receiver.call.done_writing()
    assert (await receiver.next(1, "closed")).code == 0
    assert await receiver.call.code() is grpc.StatusCode.OK


@on_site
async def test_a_waiting_push_worker_sees_another_cell(site: TwoCells) -> None:
    ann, worker = await site.user(1, "pushed"), site.at(0, site.cells[0].admin_token)
    await site.service("SetPushToken", user_id=ann, device_id=PHONE, token={"provider": "fcm", "token": "t"})
    leased = worker("LeasePushEntries", wait={"seconds": 20})
    await site.send("wake up", user_id=ann)
    assert [each.user_id for each in (await leased).entries] == [ann]


@on_site
async def test_a_renewed_token_keeps_a_forwarded_stream_open(site: TwoCells) -> None:
    ann = await site.user(1, "renewer")
    epoch, expiry_s = await site.open_session(ann), time.time() + 3
    receiver = Receiver(site.at(0, site.cells[0].user_token(ann, lifetime_s=3), "browser"))
    await receiver.attach(1, ann, epoch)
    await site.at(0, site.cells[0].user_token(ann), "browser")("WhoAmI")
    await asyncio.sleep(expiry_s + 0.5 - time.time())
    await site.send("after the expiry", user_id=ann)
    assert (await receiver.next(1, "delivery")).message.payload == b"after the expiry"
    receiver.call.cancel()


@pytest.mark.sampled
@pytest.mark.parametrize("transport", ["auto", "grpcio"])
def test_reads_and_streams_survive_a_failover_of_the_owner(tmp_path: Path, transport: str) -> None:
    async def scenario() -> None:
        async with Cells(tmp_path, nodes=3, auth=True, flags=[f"--transport={transport}"]) as cells:
            await cells.move_shards(0, 1, 64)
            address = cells[0].members[await cells[0].leader()].client_address
            async with grpc.aio.secure_channel(address, CallerCredentials(cells[0].tls).current) as channel:
                await fail_over(TwoCells(runner, cells, [channel]))

    async def fail_over(site: TwoCells) -> None:
        ann, bob = await site.user(0, "ann"), await site.user(1, "bob")
        epoch, receiver = await site.open_session(bob), Receiver(site.as_user(0, bob))
        await receiver.attach(1, bob, epoch)
        presence = site.as_user(0, ann)("WatchPresence", user_ids=[bob])
        assert (await presence.read()).presences[0].online
        await site.cells[1].kill(await site.cells[1].leader())
        assert (await receiver.next(1, "closed")).reason == "NOT_LEADER"
        await receiver.attach(1, bob, epoch)
        assert (await site.as_user(0, bob)("ListDevices", user_id=bob)).devices
        await site.send("after the failover", user_id=bob)
        assert (await receiver.next(1, "delivery")).message.payload == b"after the failover"
        await site.service("BlockUser", user_id=bob, blocked_id=ann)
        changes = []
        while all(each.online for each in changes):  # a slow election is reported as `unavailable`
            changes = (await presence.read()).presences
        assert [(each.user_id, each.online, each.unavailable) for each in changes] == [(bob, False, False)]

    with asyncio.Runner() as runner:
        runner.run(scenario())


@on_site
async def test_more_calls_are_forwarded_than_one_connection_carries(site: TwoCells) -> None:
    async def is_online(watch: Any) -> bool:
        """Under this load, a watch may first report the user's cell as unavailable."""
        while not (changes := (await watch.read()).presences) or changes[0].unavailable:
            pass
        return changes[0].online

    ann, cell = await site.user(1, "crowded"), site.cells[0]
    credentials, own_connection = CallerCredentials(cell.tls).current, [("grpc.use_local_subchannel_pool", 1)]
    async with AsyncExitStack() as stack:
        watches = []
        for _ in range(2):
            channel = grpc.aio.secure_channel(cell.members[1].client_address, credentials, own_connection)
            caller = Caller(await stack.enter_async_context(channel), cell.user_token(ann))
            watches += [caller("WatchPresence", user_ids=[ann]) for _ in range(STREAMS_MAX * 3 // 5)]
        for each in watches:
            assert not await is_online(each)
        await site.open_session(ann)
        for each in watches:
            assert await is_online(each)


def test_a_cell_that_is_down_delays_only_its_own_attachments(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Cells(tmp_path, auth=True) as cells:
            await cells.move_shards(0, 1, 64)
            address = cells[0].members[1].client_address
            async with grpc.aio.secure_channel(address, CallerCredentials(cells[0].tls).current) as channel:
                await outage(TwoCells(runner, cells, [channel]))

    async def outage(site: TwoCells) -> None:
        ann, bob = await site.user(0, "ann"), await site.user(1, "bob")
        epochs, receiver = [await site.open_session(each) for each in (ann, bob)], Receiver(site.service)
        await site.cells[1].kill(1)
        await receiver.command(
            attach={"attachment_id": 2, "user_id": bob, "device_id": PHONE, "epoch": epochs[1]}
        )
        await receiver.attach(1, ann, epochs[0])
        assert await code_of(site.service("ListDevices", user_id=bob)) is grpc.StatusCode.UNAVAILABLE
        await site.send("meanwhile", user_id=ann)
        assert (await receiver.next(1, "delivery")).message.payload == b"meanwhile"
        site.cells[1].start(1)
        assert (await receiver.next(2, "attached")).next_seq == 1

    with asyncio.Runner() as runner:
        runner.run(scenario())
