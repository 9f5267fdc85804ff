"""Device directories: the versions by which senders notice a change, and the events that announce one.

    04 <S> 02 <group> 00 k      the revision at which a member, or a member's keyed device, last changed

A *keyed* device has an identity key. The version of a direct conversation is derived from the rows of its two
users. A group cannot read all its members for each message, so a user sends it an effect with each change.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import islice

from kvraft.api.limits import DIRECTORY_EVENT_MEMBERS_MAX, DIRECTORY_EVENT_PEERS_MAX, MEMBERS_MAX
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.core import effects, group_rows, keys, pending_effects, placement
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.row_kinds import Kind
from kvraft.machine.users.core.rows import find_user, first_revision, put_user, unqueued_receipt_devices
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, conversations
from kvraft.storage.interfaces import StateReader

VERSION_LENGTH = 24
_TAG = b"k"
_LOOKUP_WORK = 3
_Change = cell_pb2.Effect.DirectoryChange

# --- versions -------------------------------------------------------------------------------------


def version(state: StateReader, user_id: str, peer_id: str, group_id: str) -> str:
    """Returns the version of a group's directory or, if `group_id` is empty, of two users'.

    It reads only their shards, because any cell may compute it and all must agree."""
    if group_id:
        # The restore of any cell may have undone a member's change, or lost its effect.
        changed = int.from_bytes(state.get(_key(group_id)) or b"")
        restores = placement.restore_row(state, placement.shard_of(group_id))
        parts = [(group_id, changed), ("", restores.incarnation), ("", restores.repaired_generation)]
    else:
        parts = sorted((each, _keys_revision(state, each)) for each in (user_id, peer_id))
    named = "\0".join(f"{name}\0{revision}" for name, revision in parts)
    return blake2b(named.encode(), digest_size=VERSION_LENGTH // 2).hexdigest()


def _keys_revision(state: StateReader, user_id: str) -> int:
    """Returns when a user's keys last changed. Before the first change, the oldest device distinguishes the
    user from earlier owners of the ID."""
    found = find_user(state, user_id)
    return 0 if found is None else found[0].keys_revision or first_revision(found[0])


def _key(group_id: str) -> bytes:
    return keys.group_key(group_id) + _TAG


def renew(space: UserSpace, group_id: str) -> None:
    """Gives a group's directory a new version."""
    if space.level >= features.DEVICE_DIRECTORY:
        space.put(_key(group_id), space.revision.to_bytes(8), space.get(_key(group_id)))


def forget(space: UserSpace, group_id: str) -> None:
    """Deletes the row of a group, if it has one."""
    space.write(_key(group_id), None)


def reports_to(state: StateReader, user_id: str, group_id: str, join_revision: int) -> bool:
    """Returns whether a member's cell knows of the membership, and so reports changes to the group."""
    if state.get(keys.user_group_key(user_id, group_id)) == join_revision.to_bytes(8):
        return True
    joins = ((each.joined, each.revision) for _, each in pending_effects.of_user(state, user_id))
    return (group_id, join_revision) in joins


def _group_ids(state: StateReader, user_id: str) -> list[str]:
    """Returns a user's groups, including pending joins: those groups already list the user."""
    pending = (each.joined for _, each in pending_effects.of_user(state, user_id) if each.joined)
    return list(dict.fromkeys((*group_rows.of_user(state, user_id), *pending)))


def awaited(state: StateReader, user_id: str) -> list[str]:
    """Returns the groups that must have a user's changes before the response to one."""
    found = find_user(state, user_id)
    return _group_ids(state, user_id) if found is not None and found[0].keys_revision else []


# --- changes --------------------------------------------------------------------------------------


def work_ahead(state: StateReader, user_id: str) -> int:
    """Returns the work to announce before `keys_changed` (`registry.Steps`)."""
    members = min(len(_group_ids(state, user_id)) * MEMBERS_MAX, DIRECTORY_EVENT_MEMBERS_MAX)
    return _LOOKUP_WORK * (members + DIRECTORY_EVENT_PEERS_MAX)


def keys_changed(space: UserSpace, user_id: str) -> Iterator[int]:
    """Records that one of a user's keyed devices is new or gone, or has another key, in steps."""
    found = find_user(space.state, user_id)
    assert found is not None, user_id
    user, previous = found
    user.keys_revision = space.revision
    put_user(space, user_id, user, previous)
    if group_ids := _group_ids(space.state, user_id):
        # The groups share one budget of events. A larger one only gets a new version.
        change = _Change(user_id=user_id, members_max=DIRECTORY_EVENT_MEMBERS_MAX // len(group_ids))
        yield from Route(space, user_id, group_ids).send(Effect(space, "keys_changed", change))
    recent = islice(conversations.by_activity(space.state, user_id), DIRECTORY_EVENT_PEERS_MAX)
    peer_ids = filter(None, (conversation_rows.ids_of(place.name)[0] for _, place in recent))
    yield from _announce(space, list(dict.fromkeys((user_id, *peer_ids))), _Change(user_id=user_id))


@effects.handler("keys_changed", early=True)
def _receive(space: UserSpace, group_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Renews the directory version of each group that still has the user, and notifies the members of small
    ones."""
    user_id = effect.body.user_id
    for group_id in group_ids:
        group = group_rows.find(space.state, group_id)
        if (
            group is not None
            and not group.broadcast
            and group_rows.member(space.state, group_id, user_id) is not None
        ):
            renew(space, group_id)
            if group.member_count <= effect.body.members_max:
                member_ids = group_rows.member_ids(space.state, group_id)
                yield from _announce(space, member_ids, _Change(user_id=user_id, group_id=group_id))
        yield _LOOKUP_WORK


def _announce(space: UserSpace, user_ids: Sequence[str], change: _Change) -> Iterator[int]:
    effect = Effect(space, "directory_changed", change)
    yield from Route(space, change.group_id or change.user_id, user_ids).send(effect)


@effects.handler("directory_changed", for_users=True)
def _notify(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Notifies the keyed devices that accept ephemeral events. Blocks do not apply within a group."""
    changed_id, group_id = effect.body.user_id, effect.body.group_id
    for user_id in user_ids:
        accepting = unqueued_receipt_devices(space.get(keys.user_key(user_id)) or b"")
        device_ids = [each for each in accepting if space.get(keys.prekeys_key(user_id, each)) is not None]
        if device_ids and (group_id or blocks.scope(space.state, user_id, 1, changed_id) is None):
            event = fanout.new_event(space, changed_id, "", user_id, group_id)
            event.event.directory_changed.SetInParent()
            space.touched.receipts.extend(((user_id, each), event.SerializeToString()) for each in device_ids)
        yield _LOOKUP_WORK


Kind(keys.RowKind.GROUP, _TAG, "groups").declare()
