"""History, events, per-device payloads and push, over the real services of one node."""

from __future__ import annotations

import asyncio
import copy
import pickle
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta

import grpc.aio
import pytest

from kvraft.client import (
    Client,
    ContentType,
    ConversationCleared,
    ConversationSettings,
    Delivery,
    DeviceListStaleError,
    FailedPrecondition,
    GroupRole,
    GroupUpdated,
    MembershipChange,
    MembershipChanged,
    Message,
    MessageDeleted,
    MessageEdited,
    MessagesRead,
    OutgoingMessage,
    PresenceVisibility,
    PushAlert,
    PushOutcome,
    Retention,
    SettingsChanged,
    SynchronizeRequired,
    UnknownEvent,
    UserSettings,
)
from kvraft.client.wire.status import error_from_status, error_of_batch, in_doubt
from kvraft.v1 import message_pb2, message_pb2_grpc, pipeline_pb2
from tests.support.fakes.one_node import one_node

PATIENCE_S = 20.0
STALE = {("bob", "phone"): b"1", ("bob", 'old "watch"'): b"2"}


def with_client(scenario: Callable[[Client], Awaitable[None]]) -> None:
    async def run() -> None:
        async with asyncio.timeout(PATIENCE_S), one_node() as served, Client(served.endpoints) as client:
            served.node.lead()
            for user_id, device_id in (("ann", "phone"), ("ann", "laptop"), ("bob", "phone")):
                await client.sessions.register_device(user_id, device_id)
            await scenario(client)

    asyncio.run(run())


def test_a_stale_device_list_is_the_same_error_on_every_path() -> None:
    async def scenario(client: Client) -> None:
        message = OutgoingMessage(sender_id="ann", sender_device_id="phone", to="bob", device_payloads=STALE)
        found: list[object] = [
            *await client.messages.send_many([message]),
            *await client.messages.send_in_order([message]),
        ]
        async with grpc.aio.insecure_channel(client.endpoints[0]) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as unary:
                await message_pb2_grpc.MessageServiceStub(channel).SendMessage(message.to_request())
        error = error_from_status(unary.value, call="SendMessage", writes=True, endpoint="h:1")
        found += [error, copy.copy(error), pickle.loads(pickle.dumps(error))]
        found.append(in_doubt(error, maybe_applied=True))
        sent = await client.messages.send("ann", to="bob", text="hello")
        with pytest.raises(FailedPrecondition) as edit:
            await client.messages.edit(
                "ann", sent.message_id, to="bob", device_payloads=STALE, sender_device_id="phone"
            )
        for each in (*found, edit.value):
            assert isinstance(each, DeviceListStaleError)
            assert (each.missing, each.extra) == ([("ann", "laptop")], [("bob", 'old "watch"')])

    with_client(scenario)


@pytest.mark.parametrize("devices", [None, "", "{", "7", "[1]", '[{"user_id": "bob"}]'])
def test_absent_or_malformed_details_leave_the_lists_empty(devices: str | None) -> None:
    metadata = {} if devices is None else {"missing_devices": devices}
    told = pipeline_pb2.PipelineError(code=9, reason="DEVICE_LIST_STALE", metadata=metadata)
    error = error_of_batch(told, call="SendMessage", writes=True, endpoint="h:1")
    assert isinstance(error, DeviceListStaleError)
    assert (error.missing, error.extra, error.applied) == ([], [], "no")


def test_each_device_gets_its_payload_and_an_empty_mapping_is_refused() -> None:
    async def scenario(client: Client) -> None:
        payloads = {("bob", "phone"): b"for bob", ("ann", "laptop"): b"for ann"}
        await client.messages.send("ann", to="bob", sender_device_id="phone", device_payloads=payloads)
        with pytest.raises(ValueError, match="device_payloads is empty"):
            await client.messages.send("ann", to="bob", text="plaintext", device_payloads={})
        with pytest.raises(TypeError, match=r"device_payloads key 'phone' is a str: expected a tuple of 2"):
            await client.messages.send("ann", to="bob", device_payloads={"phone": b""})  # type: ignore[dict-item]
        for device, payload in payloads.items():
            pulled = await client.messages.pull(*device)
            assert [each.message.payload for each in pulled.deliveries] == [payload]

    with_client(scenario)


def test_a_receiver_gets_typed_events() -> None:
    async def scenario(client: Client) -> None:
        messages = client.messages
        kept = await messages.send("ann", to="bob", text="at 7", keep_history=True)
        gone = await messages.send("ann", to="bob", text="wrong chat")
        edited = await messages.edit("ann", kept.message_id, to="bob", text="at 8")
        assert (await messages.delete("ann", gone.message_id, to="bob")).deleted
        await client.history.mark_read("bob", kept.header.revision, peer="ann")
        await client.groups.create("club", "ann", member_ids=["bob"], membership_events=True)
        await client.groups.set_role("club", "bob", GroupRole.ADMIN)
        received = []
        async for each in messages.receive("bob", "phone", until_empty=True):
            received.append((each.event, each.text, each.edit_time))
            await each.ack()
        assert received == [
            (None, "at 8", edited.edit_time),
            (MessageEdited(kept.message_id, kept.header.revision), "at 8", edited.edit_time),
            (MessageDeleted(gone.message_id, gone.header.revision), "", None),
            (MessagesRead(kept.header.revision), "", None),
            (MembershipChanged(MembershipChange.CREATED, ("ann", "bob")), "", None),
            (MembershipChanged(MembershipChange.ROLE_CHANGED, ("bob",), GroupRole.ADMIN), "", None),
        ]

    with_client(scenario)


def test_conversation_controls_apply_and_emit_events() -> None:
    async def scenario(client: Client) -> None:
        until = datetime(2099, 1, 1, tzinfo=UTC)
        chat, both = client.settings.update_conversation, ConversationSettings(until, 90)
        await chat("ann", peer="bob", mute_until=until, device_id="laptop")
        assert (await chat("ann", peer="bob", disappear_after_s=90, device_id="phone")).settings == both
        sent = await client.messages.send("bob", to="ann", text="hi", keep_history=True, request_receipt=True)
        found = (await client.history.conversation("ann", peer="bob")).conversation
        assert found.last_entry is not None
        assert found.settings == both
        assert found.last_entry.message.disappear_time == sent.accept_time + timedelta(seconds=90)

        *_, delivery = (await client.messages.pull("ann", "phone")).deliveries
        await client.messages.acknowledge("ann", "phone", through_seq=delivery.seq)
        *_, last = (await client.messages.pull("bob", "phone")).deliveries
        assert last.message.receipt is not None
        assert (last.message.receipt.message_ids, last.ephemeral) == ((sent.message_id,), False)

        await client.history.clear("ann", peer="bob", device_id="phone")
        await client.groups.create("club", "ann", membership_events=True)
        await client.groups.update("club", title="Club")
        assert [each.message.event for each in (await client.messages.pull("ann", "laptop")).deliveries] == [
            SettingsChanged(both),
            ConversationCleared(sent.header.revision),
            MembershipChanged(MembershipChange.CREATED, ("ann",)),
            GroupUpdated(("title",), "Club"),
        ]
        with pytest.raises(ValueError, match="no time zone"):
            await chat("ann", peer="bob", mute_until=until.replace(tzinfo=None))
        with pytest.raises(ValueError, match="disappear_after_s is 0"):
            await chat("ann", peer="bob", disappear_after_s=0)

    with_client(scenario)


def test_synchronize_events_and_ephemeral_deliveries_are_recognized() -> None:
    missed = {"synchronize": {"group_id": "club", "after_revision": 7}}
    message = message_pb2.Message(content_type=message_pb2.CONTENT_TYPE_EVENT, event=missed)
    assert Message.of(message).event == SynchronizeRequired("", "club", 7)
    assert Delivery.of(message_pb2.Delivery(ephemeral=True)).ephemeral


def test_types_and_events_of_a_newer_server_are_readable() -> None:
    content_type, event = 99, message_pb2.CONTENT_TYPE_EVENT
    assert Message.of(message_pb2.Message(content_type=content_type)).content_type is ContentType.OPAQUE  # type: ignore[arg-type]
    field_15 = message_pb2.MessageEvent.FromString(b"\x7a\x00")
    assert Message.of(message_pb2.Message(content_type=event, event=field_15)).event == UnknownEvent()
    membership = message_pb2.Message(content_type=event, event={"membership": {"change": 99, "role": 99}})
    assert Message.of(membership).event == MembershipChanged(MembershipChange.UNKNOWN, ())


def test_history_is_paged_in_both_directions() -> None:
    async def scenario(client: Client) -> None:
        history = client.history
        sent = [await client.messages.send("ann", to="bob", text=str(n), keep_history=True) for n in range(5)]
        revisions = [each.header.revision for each in sent]

        async def pages(**start: int) -> list[str]:
            found, token = [], ""
            while True:
                page = await history.messages("bob", peer="ann", page_size=2, page_token=token, **start)  # type: ignore[arg-type]
                found.append("".join(entry.message.text for entry in page.entries))
                if not (token := page.next_page_token):
                    return found

        assert await pages() == ["43", "21", "0"]
        assert await pages(after=0) == ["01", "23", "4"]
        assert await pages(before=revisions[3]) == ["21", "0"]
        assert await pages(after=revisions[1]) == ["23", "4"]
        assert [each.revision async for each in history.all_messages("ann", peer="bob", after=0)] == revisions
        assert (await history.mark_read("bob", revisions[2], peer="ann")).unread_count == 2
        (conversation,) = [each async for each in history.all_conversations("bob")]
        assert (conversation.peer_id, conversation.read_revision) == ("ann", revisions[2])
        (marker,) = (await history.conversation("ann", peer="bob")).read_markers
        assert (marker.user_id, marker.read_revision) == ("bob", revisions[2])
        with pytest.raises(ValueError, match="exactly one of `peer` and `group`"):
            await history.messages("bob")
        with pytest.raises(ValueError, match="`before` or `after`"):
            await history.messages("bob", peer="ann", before=9, after=0)

    with_client(scenario)


def test_an_update_changes_only_the_given_settings() -> None:
    async def scenario(client: Client) -> None:
        short, nobody = Retention(max_age_s=1.5, max_messages=7), PresenceVisibility.NOBODY
        await client.settings.update("ann", history_retention=short)
        updated = await client.settings.update("ann", presence_visibility=nobody)
        assert updated.settings == UserSettings(short, nobody)
        await client.settings.update("ann", history_retention=Retention())
        assert (await client.settings.get("ann")).settings == UserSettings(Retention(), nobody)
        await client.groups.create("club", "ann", history_retention=short)
        group = (await client.groups.update("club", membership_events=True)).group
        assert (group.membership_events, group.history_retention) == (True, short)
        with pytest.raises(ValueError, match="max_messages is 0"):
            await client.settings.update("ann", history_retention=Retention(max_messages=0))

    with_client(scenario)


def test_a_lease_waits_longer_than_the_timeout_without_delaying_writes() -> None:
    async def scenario(client: Client) -> None:
        await client.push.set_token("bob", "phone", "740f", provider="apns")
        waiting = asyncio.ensure_future(client.with_timeout(1).push.lease(wait_s=PATIENCE_S))
        assert not (await asyncio.wait([waiting], timeout=1.1))[0]
        await client.messages.send("ann", to="bob", text="wake up")
        (entry,) = (await waiting).entries
        assert (entry.token, entry.alert) == ("740f", PushAlert("ann", "", ContentType.TEXT))
        assert (await client.push.acknowledge([entry.result(PushOutcome.RETRY)])).acknowledged == 1
        (again,) = (await client.push.lease()).entries
        assert again.attempt == 2
        assert (await client.push.acknowledge([entry.result(), again.result()])).acknowledged == 1
        assert [each.pending for each in (await client.push.tokens("bob")).tokens] == [False]

    with_client(scenario)
