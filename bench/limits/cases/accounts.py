"""A user with the most contacts, blocks, settings and prekeys."""

from __future__ import annotations

from bench.limits.cases import users
from bench.limits.cases.users import ANN, ANN_DEVICE, BOB, DATA, DEVICES, user_ids
from bench.limits.catalog import DESTROYS, PAGES, State
from bench.limits.cell import Cell, Fields, timestamp, user_data
from kvraft.api import limits

UPDATES_MAX, PRESENCES_MAX, WATCHED_PRESENCES_MAX, FOUND_USERS_MAX = 500, 100, 500, 1_000
FIRST = user_ids(1)[0]
_VISIBILITY = {
    "settings": {"presence_visibility": "PRESENCE_VISIBILITY_CONTACTS"},
    "update_mask": {"paths": ["presence_visibility"]},
}


def _updates(contact_ids: list[str], name: str) -> list[Fields]:
    contact, mask = {"display_name": name * 256, "data": DATA}, {"paths": ["display_name", "data"]}
    return [{"contact": {"contact_id": each, **contact}, "update_mask": mask} for each in contact_ids]


def _prekeys(device_id: str, first_id: int, count: int = limits.PREKEYS_MAX) -> Fields:
    one_time = [{"key_id": first_id + number, "data": DATA} for number in range(count)]
    last_resort = {"key_id": first_id + count, "data": DATA}
    return {
        "user_id": ANN,
        "device_id": device_id,
        "identity_key": first_id.to_bytes(len(DATA)),
        "signed_prekey": {"key_id": first_id, "data": DATA},
        "sets": [
            {"algorithm": f"algorithm-{number}", "one_time": one_time, "last_resort": last_resort}
            for number in range(limits.PREKEY_ALGORITHMS_MAX)
        ],
    }


async def _mute(cell: Cell, peer_ids: list[str]) -> None:
    muted = {
        "settings": {"mute_until": timestamp(cell.now_ms() + users.YEAR_MS)},
        "update_mask": {"paths": ["mute_until"]},
    }
    await cell.write(
        user_data("update_conversation_settings", user_id=ANN, peer_id=each, **muted) for each in peer_ids
    )


@State.of(gate_scale=0.2)
async def full_account(cell: Cell) -> None:
    others = user_ids(cell.scaled(limits.CONTACTS_MAX) - 1)
    await users.register(cell, [ANN], len(DEVICES))
    await users.register(cell, [BOB, *others[:WATCHED_PRESENCES_MAX]])
    await cell.write(
        user_data("batch_update_contacts", user_id=ANN, updates=_updates(others[at : at + 250], "a"))
        for at in range(0, len(others), 250)
    )
    await cell.write(user_data("block_user", user_id=ANN, blocked_id=each) for each in others)
    await _mute(cell, others)
    cell.notes["cursor"] = await users.synchronize(cell)
    prekeys = cell.scaled(limits.PREKEYS_MAX)
    await cell.write(user_data("upload_prekeys", **_prekeys(each, 1, prekeys)) for each in DEVICES)


full_account.listing("ListContacts", user_id=ANN)
full_account.listing("ListBlockedUsers", user_id=ANN)
full_account.listing("ListConversationSettings", user_id=ANN)
full_account.call("GetContact", user_id=ANN, contact_id=FIRST)
full_account.call("GetUserSettings", user_id=ANN)
full_account.call("CountPrekeys", user_id=ANN)
full_account.call("GetPresence", viewer_id=ANN, user_ids=user_ids(PRESENCES_MAX))
users.add_synchronization(full_account)


@full_account.case("ListContacts", PAGES)
async def changes(cell: Cell) -> None:
    await cell.pages("ListContacts", user_id=ANN, since_revision=0)


@full_account.case("WatchPresence")
async def most_users(cell: Cell) -> None:
    async with cell.stream("WatchPresence") as stream:
        await stream.send(viewer_id=ANN, user_ids=user_ids(WATCHED_PRESENCES_MAX))
        await stream.end()
        await stream.read()


@full_account.case("BatchUpdateContacts")
async def largest(cell: Cell) -> None:
    await cell.call("BatchUpdateContacts", user_id=ANN, updates=_updates(user_ids(UPDATES_MAX), "b"))


@full_account.case("UploadContacts", DESTROYS)
async def other_book(cell: Cell) -> None:
    """Replaces every contact, with the most values that a request can have."""
    contact = {
        "display_name": "n" * 128,
        "favorite": True,
        "mute_until": timestamp(cell.now_ms() + users.YEAR_MS),
    }
    mask = {"paths": ["display_name", "favorite", "mute_until", "data"]}
    updates = [
        {"contact": {"contact_id": f"other{each}", "data": DATA[:128], **contact}, "update_mask": mask}
        for each in range(cell.scaled(limits.CONTACTS_MAX))
    ]
    await cell.call("UploadContacts", user_id=ANN, updates=updates, remove_missing=True)


full_account.call("FindUsers", user_ids=user_ids(FOUND_USERS_MAX))
full_account.call("UpdateContact", user_id=ANN, update=_updates([FIRST], "c")[0])
full_account.call("DeleteContact", user_id=ANN, contact_id=FIRST)
full_account.call("BlockUser", user_id=ANN, blocked_id=BOB, scope="BLOCK_SCOPE_DIRECT_AND_GROUPS")
full_account.call("UnblockUser", user_id=ANN, blocked_id=FIRST)
full_account.call("UpdateUserSettings", user_id=ANN, **_VISIBILITY)
full_account.call(
    "UpdateConversationSettings",
    user_id=ANN,
    peer_id=BOB,
    settings={"disappear_after": {"seconds": 60}},
    update_mask={"paths": ["disappear_after"]},
)
full_account.call("TakePrekeys", user_id=ANN, actor_id=BOB)


@full_account.case("UploadPrekeys")
async def new_identity(cell: Cell) -> None:
    await cell.call("UploadPrekeys", **_prekeys(DEVICES[0], 1_000))


full_account.call("RemoveDevice", DESTROYS, **ANN_DEVICE)
users.add_whole_user(full_account)


@State.of(gate_scale=0.3)
async def full_journal(cell: Cell) -> None:
    """Short IDs give Ann's journal the most records. Each page of Synchronize reads all since its cursor."""
    await users.register(cell, [ANN])
    cell.notes["cursor"] = await users.synchronize(cell)
    await _mute(cell, [f"{each:x}" for each in range(cell.scaled(limits.CONVERSATION_SETTINGS_MAX))])


@full_journal.case("Synchronize")
async def all_records(cell: Cell) -> None:
    await users.synchronize(cell, cell.notes["cursor"], page_size=1_000)
