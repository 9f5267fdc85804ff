"""One group of the maximum size, and a user in the maximum number of groups."""

from __future__ import annotations

from bench.limits.cases import users
from bench.limits.cases.users import ANN, BOB, DATA, DEVICES, PAYLOAD, message, send, user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, Fields, timestamp, user_data
from kvraft.api import limits

GROUP = "group"
IN_GROUP = {"user_id": ANN, "group_id": GROUP}
_SMALL_GROUP = 20
_PAST = {"seconds": 1_600_000_000}


def _group(group_id: str) -> Fields:
    return {
        "group_id": group_id,
        "title": "t" * limits.TITLE_BYTES_MAX,
        "data": DATA,
        "membership_events": True,
    }


def _members(cell: Cell) -> list[str]:
    """Returns the members of the large group other than Ann, who owns it."""
    return user_ids(cell.scaled(limits.MEMBERS_MAX) - 1)


def _blocks(blocked_ids: list[str]) -> list[Fields]:
    scope = "BLOCK_SCOPE_DIRECT_AND_GROUPS"
    return [user_data("block_user", user_id=ANN, blocked_id=each, scope=scope) for each in blocked_ids]


async def _import_group(cell: Cell, group_id: str, role: str = "GROUP_ROLE_MEMBER") -> None:
    owner = {"user_id": ANN, "role": "GROUP_ROLE_OWNER"}
    members = [owner, *({"user_id": each, "role": role} for each in _members(cell))]
    await cell.call("ImportGroup", group=_group(group_id), members=members, update=True)


def _largest_send(message_id: object) -> Fields:
    sent = message(message_id, ANN, PAYLOAD, group_id=GROUP, request_receipt=True)
    options = {"keep_history": True, "copy_to_sender": True, "ttl": {"seconds": 86_400}}
    return {"message": sent, "collapse_key": "key", **options}


@State.of(gate_scale=0.2)
async def large_group(cell: Cell) -> None:
    """Each member has all devices with push tokens, has read the messages and has reacted to them."""
    members = _members(cell)
    await users.subscribe(cell)
    await users.register(cell, [ANN, *members], len(DEVICES))
    await cell.write(users.push_tokens([ANN, *members], len(DEVICES)))
    key = DATA[:1_024]
    await cell.write(
        user_data(
            "upload_prekeys",
            user_id=user,
            device_id=device,
            identity_key=key,
            signed_prekey={"key_id": 1, "data": key},
        )
        for user in members
        for device in DEVICES
    )
    cell.notes["cursor"] = await users.synchronize(cell)
    await cell.call("CreateGroup", group=_group(GROUP), owner_id=ANN, member_ids=members)
    (revision,) = await cell.write([user_data("send_message", **_largest_send("first"))])
    cell.notes["revision"] = revision
    await cell.write(
        user_data("set_reaction", user_id=user, group_id=GROUP, revision=revision, value=user[:11].encode())
        for user in members
    )
    await cell.write(
        user_data("mark_read", user_id=user, group_id=GROUP, through_revision=revision) for user in members
    )
    await cell.write(_blocks(members[::2]))


large_group.call("GetGroup", group_id=GROUP)
large_group.listing("ListGroupMembers", group_id=GROUP)
large_group.listing("GetDeviceDirectory", **IN_GROUP)
large_group.call("GetConversation", **IN_GROUP)
users.add_synchronization(large_group)
large_group.call("SendMessage", **_largest_send("second"))
large_group.call("UpdateGroup", group={"group_id": GROUP, "title": "new"}, update_mask={"paths": ["title"]})
large_group.call("SetGroupMemberRole", group_id=GROUP, user_id=user_ids(1)[0], role="GROUP_ROLE_ADMIN")
large_group.call(
    "UploadPrekeys",
    user_id=ANN,
    device_id=DEVICES[0],
    identity_key=DATA,
    signed_prekey={"key_id": 1, "data": DATA},
)


@large_group.case("SendMessage")
async def ephemeral(cell: Cell) -> None:
    await cell.call("SendMessage", message=message("typing", ANN, PAYLOAD, group_id=GROUP), ephemeral=True)


@large_group.case("ListReactions")
async def all_members(cell: Cell) -> None:
    await cell.call("ListReactions", **IN_GROUP, revision=cell.notes["revision"], page_size=1_000)


@large_group.case("SetReaction")
async def largest(cell: Cell) -> None:
    value = bytes(limits.REACTION_BYTES_MAX)
    await cell.call("SetReaction", **IN_GROUP, revision=cell.notes["revision"], value=value)


@large_group.case("BatchCall")
async def conversations(cell: Cell) -> None:
    await cell.batch_call("GetConversation", [IN_GROUP] * cell.scaled(limits.BATCH_CALL_MAX))


@large_group.case("EditMessage")
async def queued(cell: Cell) -> None:
    target = {"message_id": "first", "sender_id": ANN, "group_id": GROUP, "revision": cell.notes["revision"]}
    await cell.call("EditMessage", **target, payload=PAYLOAD[::-1])


@large_group.case("DeleteMessage", DESTROYS)
async def with_reactions(cell: Cell) -> None:
    await cell.call(
        "DeleteMessage", message_id="first", sender_id=ANN, group_id=GROUP, revision=cell.notes["revision"]
    )


@large_group.case("BatchSendMessages", DESTROYS)
async def to_group(cell: Cell) -> None:
    await cell.call("BatchSendMessages", requests=[_largest_send(number) for number in range(4)])


@large_group.case("SendMessage", DESTROYS)
async def schedule_and_expiry(cell: Cell) -> None:
    due_ms = cell.now_ms() + 3_000
    times = {"deliver_time": timestamp(due_ms), "expire_time": timestamp(due_ms + 2_000)}
    await cell.call("SendMessage", message=message("later", ANN, PAYLOAD, group_id=GROUP), **times)
    await cell.sleep_until(due_ms)
    await cell.sleep_until(due_ms + 2_000)


@large_group.case("CreateGroup")
async def all_at_once(cell: Cell) -> None:
    await cell.call("CreateGroup", group=_group("created"), owner_id=ANN, member_ids=_members(cell))


@large_group.case("AddGroupMembers")
async def all_but_one(cell: Cell) -> None:
    await cell.call("CreateGroup", group=_group("filled"), owner_id=ANN)
    await cell.call("AddGroupMembers", group_id="filled", user_ids=_members(cell))


@large_group.case("ImportGroup")
async def and_update(cell: Cell) -> None:
    await _import_group(cell, "imported")
    await _import_group(cell, "imported", "GROUP_ROLE_ADMIN")


@large_group.case("ImportHistory")
async def reactions_and_markers(cell: Cell) -> None:
    members = _members(cell)
    await _import_group(cell, "old")
    await cell.begin()
    items: list[Fields] = [
        {
            "message": message(
                number, members[number % len(members)], PAYLOAD[:8_000], group_id="old", original_time=_PAST
            )
        }
        for number in range(limits.IMPORT_MESSAGES_MAX)
    ]
    items[0]["reactions"] = [{"user_id": each, "value": b"+"} for each in members]
    read_times = [{"user_id": each, "time": _PAST} for each in members]
    await cell.call("ImportHistory", group_id="old", messages=items, read_times=read_times)


@large_group.case("RemoveGroupMembers", DESTROYS)
async def everyone(cell: Cell) -> None:
    await cell.call("RemoveGroupMembers", group_id=GROUP, user_ids=_members(cell))


large_group.call("DeleteGroup", DESTROYS, group_id=GROUP)
users.add_whole_user(large_group)


@State.of(gate_scale=0.15)
async def many_groups(cell: Cell) -> None:
    """Ann owns each group, has written to it, and has reacted in it."""
    members, group_ids = [BOB, *user_ids(_SMALL_GROUP - 2)], user_ids(cell.scaled(limits.GROUPS_MAX), "group")
    await users.lift_queue_quota(cell)
    await users.register(cell, [ANN, *members])
    cell.notes["cursor"] = await users.synchronize(cell)
    await cell.write(
        user_data("create_group", group=_group(each), owner_id=ANN, member_ids=members) for each in group_ids
    )
    revisions = await cell.write(
        send(message(1, BOB, PAYLOAD[:16_000], group_id=each), keep_history=True) for each in group_ids
    )
    await cell.write(
        user_data("set_reaction", user_id=ANN, group_id=each, revision=revision, value=b"+")
        for each, revision in zip(group_ids, revisions, strict=True)
    )
    await cell.write(users.push_tokens([ANN], 1))
    await cell.write([send(message("last", BOB, user_id=ANN), keep_history=True)])


many_groups.listing("ListUserGroups", user_id=ANN)
many_groups.listing("ListConversations", user_id=ANN)
many_groups.call("GetUnreadTotal", user_id=ANN)
users.add_synchronization(many_groups)
many_groups.call("LeasePushEntries", max_entries=limits.PUSH_ENTRIES_MAX)
many_groups.call("RegisterDevice", user_id=ANN, device_id=DEVICES[1])
many_groups.call(
    "UploadPrekeys",
    user_id=ANN,
    device_id=DEVICES[0],
    identity_key=DATA,
    signed_prekey={"key_id": 1, "data": DATA},
)
many_groups.call("BlockUser", user_id=ANN, blocked_id=BOB, scope="BLOCK_SCOPE_DIRECT_AND_GROUPS")
many_groups.call("RemoveDevice", DESTROYS, user_id=ANN, device_id=DEVICES[0])
users.add_whole_user(many_groups)


@State.of(gate_scale=0.15)
async def many_reactions(cell: Cell) -> None:
    """All members have reacted to each message of a page, and Ann blocks them, so each must be looked up."""
    members = _members(cell)
    await users.register(cell, [ANN, *members])
    await cell.write(_blocks([*members, BOB]))
    cell.notes["cursor"] = await users.synchronize(cell)
    await _import_group(cell, GROUP)
    reactions = [{"user_id": each, "value": b"+"} for each in members]
    await cell.write(
        user_data(
            "import_history",
            group_id=GROUP,
            messages=[
                {"message": message(number, ANN, group_id=GROUP, original_time=_PAST), "reactions": reactions}
            ],
        )
        for number in range(limits.SYNCHRONIZED_ENTRIES_MAX)
    )


many_reactions.call("ListHistory", **IN_GROUP, page_size=1_000)
many_reactions.add("Synchronize", "Synchronize", lambda cell: users.synchronize(cell, cell.notes["cursor"]))
many_reactions.call("ExportUser", user_id=ANN)
many_reactions.call("DeleteGroup", DESTROYS, group_id=GROUP)
