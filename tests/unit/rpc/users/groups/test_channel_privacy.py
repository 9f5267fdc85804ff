"""A channel's subscribers cannot see or reach each other.

Every RPC, event and kind of change is classified here, so a new one fails a test until it has been examined.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from typing import Any

import pytest
from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from kvraft.api import operations
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine.machine import BATCH_VERSION
from kvraft.machine.users.accounts import directory
from kvraft.machine.users.core import keys
from kvraft.machine.users.queues import queues
from kvraft.v1 import admin_pb2, group_pb2, message_pb2, operation_pb2
from tests.unit.rpc.auth.test_end_users import clock, signed  # noqa: F401 - `clock` is a fixture
from tests.unit.rpc.secured_port import SecuredPort, secured_port

READER, SECRET, OUTSIDER = "reader", "secret", "nobody"
"""Two subscribers, and a user who is none."""
NEWS = {"group_id": "news"}
OWN = {"user_id": READER, **NEWS}
QUEUE = {"user_id": READER, "device_id": "phone"}


def text(**fields: Any) -> dict[str, Any]:
    return {"message": {"message_id": "probe", "sender_id": READER, "content_type": 1, **fields}}


PROBES: dict[str, Callable[[str], list[dict[str, Any]]]] = {
    "AddGroupMembers": lambda other: [
        NEWS | {"user_ids": ids} for ids in ([other], [READER, other], [READER])
    ],
    "BatchSendMessages": lambda _: [{"requests": [text(silent=True, **NEWS)]}],
    "ClearConversation": lambda _: [OWN],
    "CreateGroup": lambda other: [{"group": NEWS, "member_ids": [other]}],
    "DeleteGroup": lambda _: [NEWS],
    "DeleteMessage": lambda other: [
        NEWS | {"message_id": "post", "sender_id": each} for each in (other, READER)
    ],
    "EditMessage": lambda _: [NEWS | {"message_id": "post", "payload": b"mine"}],
    "ExportUser": lambda other: [{"user_id": other}],
    "GetConversation": lambda other: [OWN, NEWS | {"user_id": other}],
    "GetDeviceDirectory": lambda _: [OWN],
    "GetGroup": lambda _: [NEWS],
    "GetMedia": lambda other: [{"user_id": other, "media_id": "photo"}],
    "GetPresence": lambda other: [{"viewer_id": READER, "user_ids": [other]}],
    "GetUserStatus": lambda other: [{"user_id": READER}, {"user_id": other}],
    "ImportGroup": lambda other: [{"group": NEWS, "members": [{"user_id": other}]}],
    "ImportHistory": lambda _: [NEWS],
    "ListConversationSettings": lambda _: [{"user_id": READER}],
    "ListConversations": lambda _: [{"user_id": READER}],
    "ListGroupMembers": lambda _: [NEWS],
    "ListHistory": lambda _: [OWN],
    "ListReactions": lambda _: [OWN | {"revision": 0}],
    "ListUserGroups": lambda other: [{"user_id": READER}, {"user_id": other}],
    "MarkRead": lambda _: [OWN | {"through_revision": 1 << 52}],
    "PullMessages": lambda _: [QUEUE],
    "RemoveGroupMembers": lambda other: [NEWS | {"user_ids": ids} for ids in ([other], [READER, other])],
    "SendMessage": lambda other: [
        text(**NEWS),
        text(silent=True, **NEWS),
        text(system=True, **NEWS),
        text(**NEWS) | {"ephemeral": True},
        text(**NEWS) | {"directory_version": "0" * 24},
        text(silent=True, scope_group_id="news", user_id=other),
    ],
    "SetGroupMemberRole": lambda other: [NEWS | {"user_id": each, "role": 2} for each in (other, READER)],
    "SetReaction": lambda _: [OWN | {"revision": 0, "value": b"+"}],
    "Synchronize": lambda _: [{"user_id": READER, "snapshot": True, "reactions": True}],
    "UpdateConversationSettings": lambda _: [OWN | {"settings": {"mute_until": {"seconds": 1 << 32}}}],
    "UpdateGroup": lambda _: [{"group": NEWS | {"membership_events": True}}],
}
"""The requests with which a subscriber might learn of, or reach, another user. A revision of 0 stands for
that of the post."""
CARRIERS = {
    "carries other requests, which are authorized one by one": "BatchCall ConnectDevice Multiplex Pipeline",
    "returns the user's queue, like PullMessages": "LeaseMessages ListDeadLetters ReceiveMessages",
}
WITHOUT_GROUPS = """
    AcknowledgeMessages BatchUpdateContacts BatchWrite BlockUser CloseSession CompactRevisions CompareAndSet
    CountPrekeys Delete DeleteContact DeleteDeadLetters DeleteMedia DeletePushToken DeleteRange DownloadMedia
    FindUsers Get GetContact GetLease GetQueue GetSession GetUnreadTotal GetUserSettings GrantLease Increment
    KeepAliveLease KeepAliveLeases ListBlockedUsers ListContacts ListDevices ListMedia ListOwnedKeys
    ListPushTokens ListQueues ListSessions OpenSession PurgeQueue Put Range RedriveDeadLetters RegisterDevice
    RemoveDevice RevokeLease RevokeSessions SetPushToken StreamRange TakePrekeys Touch Txn UnblockUser
    UnregisterClient UpdateContact UpdateUserSettings UploadContacts UploadMedia UploadPrekeys Watch
    WatchPresence WatchSessions
"""
"""The other RPCs that an end user may be allowed. No result depends on another user's membership."""
EVENTS = {
    "names only an admin": "edited deleted",
    "stays among the devices of one user": "read settings cleared low_prekeys synchronize",
    "a channel has none": "membership group_update reacted delivered directory_changed",
}
CHANGE_KINDS = "UNSPECIFIED SEND EDIT DELETION GROUP ERASURE GAP REACTION"
"""Only services can read the change feed, where GROUP names the subscribers."""


def _may_serve_end_users(operation: operations.Operation) -> bool:
    """Mirrors the first rules of `EndUser.check`. The calls about nodes have no user data."""
    accesses = (0, operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE)
    return operation.access in accesses and (not operation.resource or not operation.access)


def _names_groups(message: Descriptor, outer: tuple[Descriptor, ...] = ()) -> bool:
    inner = (each.message_type for each in message.fields if each.message_type not in (None, *outer))
    return any("group" in each.name for each in message.fields) or any(
        _names_groups(each, (*outer, message)) for each in inner
    )


METHODS = {method.name: method for method in operations.rpcs().values()}


def test_every_rpc_of_end_users_is_classified() -> None:
    classified = {*PROBES, *" ".join(CARRIERS.values()).split(), *WITHOUT_GROUPS.split()}
    served = {
        each.name for path, each in operations.rpcs().items() if _may_serve_end_users(operations.of_rpc(path))
    }
    assert served - classified == set()
    assert classified <= METHODS.keys()
    for name in WITHOUT_GROUPS.split():
        assert not _names_groups(METHODS[name].input_type), name
        assert not _names_groups(METHODS[name].output_type), name


def test_every_event_and_change_is_classified() -> None:
    events = message_pb2.MessageEvent.DESCRIPTOR.oneofs_by_name["event"].fields
    assert sorted(each.name for each in events) == sorted(" ".join(EVENTS.values()).split())
    assert message_pb2.ChangeKind.keys() == [f"CHANGE_KIND_{each}" for each in CHANGE_KINDS.split()]


class Channel:
    """Ann's open channel, in which SECRET has done all that a subscriber can."""

    def __init__(self, port: SecuredPort, runner: asyncio.Runner) -> None:
        self.port, self.node, self.run = port, port.node, runner.run
        do = port.node.do
        for user_id in (READER, SECRET, OUTSIDER):
            do(register_device={"user_id": user_id, "device_id": "phone"})
            do(update_user_settings={"user_id": user_id, "settings": {"presence_visibility": 2}})
        do(create_group={"group": NEWS | {"broadcast": True, "open": True}, "owner_id": "ann"})
        for user_id in (READER, SECRET):
            do(add_group_members=NEWS | {"user_ids": [user_id], "actor_id": user_id})
        self.revision = self.post("post")
        self.deliver()
        do(mark_read=NEWS | {"user_id": SECRET, "through_revision": 1 << 52})
        do(
            acknowledge_messages={
                "user_id": SECRET,
                "device_id": "phone",
                "through_seq": self.last_seq(SECRET),
            }
        )

    def post(self, name: str) -> int:
        self.node.do(send_message=text(message_id=name, sender_id="ann", **NEWS) | {"keep_history": True})
        return self.node.revision

    def deliver(self) -> None:
        command = Command(expire={"term": 1, "user_data": True}).SerializeToString()
        groups = [{"commands": [command]}]
        self.node.apply(CommandBatch(version=BATCH_VERSION, time_ms=self.node.wall_ms, groups=groups))

    def last_seq(self, user_id: str) -> int:
        return queues.find(self.node.state, user_id, "phone").next_seq - 1

    def ask(self, user_id: str, request: Message) -> Any:
        return self.run(self.port.ask(signed(sub=user_id), request))

    def probe(self, name: str, other: str) -> str:
        """Returns what READER learns from the probes of an RPC, without numbers, which depend on time."""
        outcomes = []
        for fields in PROBES[name](other):
            given = fields | {"revision": self.revision} if "revision" in fields else fields
            outcome = self.ask(READER, message_factory.GetMessageClass(METHODS[name].input_type)(**given))
            assert "INVALID_ARGUMENT" not in str(outcome) or name == "ImportHistory"
            outcomes += sorted(re.sub(r"\d+", "", str(outcome)).splitlines())
        return "\n".join(each for each in outcomes if "cursor" not in each)


@pytest.fixture
def channel() -> Iterator[Channel]:
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        yield Channel(runner.run(stack.enter_async_context(secured_port())), runner)
        runner.run(stack.aclose())


@pytest.mark.parametrize("name", PROBES)
def test_a_subscriber_cannot_tell_another_from_an_outsider(channel: Channel, name: str) -> None:
    last_seqs = [channel.last_seq(each) for each in (SECRET, "ann")]
    channel.probe(name, OUTSIDER)  # a first write may differ from its repetitions
    about_outsider = channel.probe(name, OUTSIDER)
    assert SECRET not in about_outsider
    assert (channel.probe(name, SECRET)).replace(SECRET, OUTSIDER) == about_outsider
    channel.deliver()
    assert [channel.last_seq(each) for each in (SECRET, "ann")] == last_seqs


def test_a_subscribers_changes_touch_no_other_subscriber(channel: Channel) -> None:
    node, own_rows = channel.node, keys.user_range(READER)
    keyed = {"device_id": "phone", "identity_key": b"k" * 32}
    node.do(upload_prekeys=keyed | {"user_id": READER})
    before = list(node.state.scan(*own_rows))
    with pytest.MonkeyPatch.context() as patch:
        announced = []
        patch.setattr(directory, "_announce", lambda _, user_ids, __: announced.extend(user_ids) or ())
        node.do(upload_prekeys=keyed | {"user_id": SECRET})
    assert announced == [SECRET]
    node.do(set_group_member_role=NEWS | {"user_id": SECRET, "role": group_pb2.GROUP_ROLE_ADMIN})
    node.do(remove_group_members=NEWS | {"user_ids": [SECRET]})
    node.do(add_group_members=NEWS | {"user_ids": [SECRET]})
    node.do(erase_user={"user_id": SECRET})
    channel.deliver()
    assert list(node.state.scan(*own_rows)) == before


def test_an_export_names_no_other_subscriber(channel: Channel) -> None:
    async def export() -> bytes:
        call = await channel.port.open("admin", admin_pb2.ExportUserRequest(user_id=READER))
        return b"".join([each.SerializeToString() async for each in call])

    exported = channel.run(export())
    assert b"news" in exported
    assert SECRET.encode() not in exported


def test_only_admins_see_the_members_and_the_progress(channel: Channel) -> None:
    revision, get = channel.post("pending"), group_pb2.GetGroupRequest(**NEWS)
    members = group_pb2.ListGroupMembersRequest(**NEWS)
    assert [each.revision for each in (channel.ask("ann", get)).pending_posts] == [revision]
    assert len((channel.ask("ann", members)).members) == 3
    seen = channel.ask(READER, get)
    assert seen.group.member_count == 3
    assert not seen.pending_posts
    assert (channel.ask(READER, members)).reason == "FORBIDDEN"


def test_a_lookup_reports_a_pending_post_as_in_transit(channel: Channel) -> None:
    channel.post("pending")
    request = admin_pb2.LookupMessageRequest(message_id="pending", sender_id="ann", **OWN)
    assert "MESSAGE_OUTCOME_IN_TRANSIT" in str(channel.run(channel.port.ask("admin", request)))
    channel.deliver()
    assert "MESSAGE_OUTCOME_QUEUED" in str(channel.run(channel.port.ask("admin", request)))


def test_a_deleted_channel_stays_private_while_it_has_members(channel: Channel) -> None:
    channel.node.do(delete_group=NEWS)
    for name in ("GetDeviceDirectory", "ListGroupMembers", "SendMessage"):
        assert channel.probe(name, SECRET) == channel.probe(name, OUTSIDER)
        assert SECRET not in channel.probe(name, OUTSIDER)
