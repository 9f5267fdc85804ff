"""Contacts, and the change index with which a device synchronizes its copy from a revision.

A contact is stored under its ID and indexed under the revision of its last change. A deleted contact keeps a
tombstone in the index, and a row that points to it, until it is created again. One scan therefore lists each
changed contact once. The last 10,000 tombstones of a user are kept; `UserRow.contacts_floor_revision` is the
revision of the newest discarded one.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from kvraft.api.limits import CONTACTS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.core import exports, keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.row_kinds import USER, Kind
from kvraft.machine.users.core.rows import find_user, first_revision, put_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, journal
from kvraft.machine.users.queues import push_feed
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2

DELETIONS_MAX = 10_000
"""Tombstones kept per user."""
FIELDS = ("display_name", "favorite", "mute_until", "data")
"""The updatable fields."""
NO_ETAG = "0"
"""The etag of a contact that does not exist."""

_CHANGED = b""
_DELETED = b"d"
_REVISION = struct.Struct(">Q")


def is_deletion(row: bytes) -> bool:
    """Returns whether a row of the change index is a tombstone."""
    return row == _DELETED


class ContactChange(NamedTuple):
    """The last change of a contact."""

    revision: int
    contact_id: str
    contact: contact_pb2.Contact | None
    """None if it was deleted."""


# --- reads ----------------------------------------------------------------------------------------


def find(state: StateReader, user_id: str, contact_id: str) -> contact_pb2.Contact | None:
    """Returns a contact, if the user has it."""
    row = state.get(keys.contact_key(user_id, contact_id))
    return None if row is None else contact_pb2.Contact.FromString(row)


def scan(state: StateReader, user_id: str, after: str = "") -> Iterator[contact_pb2.Contact]:
    """Yields a user's contacts in ID order, starting after `after`."""
    start, end = keys.of_user_range(user_id, b"c")
    if after:
        start = keys.contact_key(user_id, after) + b"\x00"
    for _, row in state.scan(start, end):
        yield contact_pb2.Contact.FromString(row)


def changes_after(
    state: StateReader, user_id: str, revision: int, contact_id: str = ""
) -> Iterator[ContactChange]:
    """Yields the changes after `revision`, by revision and ID. With `contact_id`, resumes after that
    change."""
    _, end = keys.of_user_range(user_id, b"d")
    start = (
        keys.contact_change_key(user_id, revision, contact_id) + b"\x00"
        if contact_id
        else keys.contact_change_key(user_id, revision + 1, "")
    )
    for row_key, row in state.scan(start, end):
        changed_at, changed_id = keys.revision_and_contact_of_row(row_key)
        yield ContactChange(
            changed_at, changed_id, None if row == _DELETED else find(state, user_id, changed_id)
        )


def floor_revision(user: row_pb2.UserRow) -> int:
    """Returns the oldest revision from which a copy can be synchronized. An older copy may hold contacts
    whose tombstones are discarded, or those of an erased user with the same ID."""
    return max(user.contacts_floor_revision, first_revision(user))


# --- changes --------------------------------------------------------------------------------------


@command("update_contact")
def update(
    space: UserSpace, request: contact_pb2.UpdateContactRequest
) -> contact_pb2.UpdateContactResponse | Failed:
    """Creates or changes a contact."""
    updated = _update(space, request.user_id, (request.update,))
    if isinstance(updated, Failed):
        return updated
    (contact,) = updated
    return contact_pb2.UpdateContactResponse(contact=contact)


@command("batch_update_contacts")
def batch_update(
    space: UserSpace, request: contact_pb2.BatchUpdateContactsRequest
) -> contact_pb2.BatchUpdateContactsResponse | Failed:
    """Atomically creates or changes contacts."""
    updated = _update(space, request.user_id, request.updates)
    if isinstance(updated, Failed):
        return updated
    return contact_pb2.BatchUpdateContactsResponse(etag=str(space.revision))


@command("delete_contact")
def delete(
    space: UserSpace, request: contact_pb2.DeleteContactRequest
) -> contact_pb2.DeleteContactResponse | Failed:
    """Deletes a contact, if the user has it."""
    found = find_user(space.state, request.user_id)
    if found is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    row_key = keys.contact_key(request.user_id, request.contact_id)
    row = space.get(row_key)
    if row is None:
        return contact_pb2.DeleteContactResponse(deleted=False)
    contact = contact_pb2.Contact.FromString(row)
    if request.etag and request.etag != contact.etag:
        return Failed(Reason.ETAG_MISMATCH)
    user, user_row = found
    space.delete(row_key, row)
    _move_change(space, request.user_id, contact, _DELETED)
    if contact.HasField("mute_until"):
        _note_muting(space, request.user_id, contact)
    deletion_key = keys.contact_deletion_key(request.user_id, request.contact_id)
    space.put(deletion_key, _REVISION.pack(space.revision), None)
    # Presence may be visible to contacts only.
    space.touched.visibility[request.user_id] = None
    user.contacts -= 1
    user.deleted_contacts += 1
    if user.deleted_contacts > DELETIONS_MAX:
        oldest = _oldest_tombstone(space.state, request.user_id, user.contacts_floor_revision)
        user.contacts_floor_revision, contact_id = oldest
        user.deleted_contacts -= _delete_tombstone(space, request.user_id, contact_id)
    put_user(space, request.user_id, user, user_row)
    return contact_pb2.DeleteContactResponse(deleted=True)


def unmute(space: UserSpace, user_id: str, contact_id: str) -> None:
    """Clears `mute_until` of a contact, if the user has it."""
    contact = find(space.state, user_id, contact_id)
    if contact is not None and contact.HasField("mute_until"):
        change = contact_pb2.ContactUpdate(
            contact={"contact_id": contact_id}, update_mask={"paths": ["mute_until"]}
        )
        _update(space, user_id, (change,))


def _update(
    space: UserSpace, user_id: str, updates: Sequence[contact_pb2.ContactUpdate]
) -> list[contact_pb2.Contact] | Failed:
    """Updates distinct contacts and returns their new values."""
    found = find_user(space.state, user_id)
    if found is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    user, user_row = found
    rows = [space.get(keys.contact_key(user_id, each.contact.contact_id)) for each in updates]
    previous = [None if row is None else contact_pb2.Contact.FromString(row) for row in rows]
    # All checks precede the first write, which makes a batch atomic.
    for each, contact in zip(updates, previous, strict=True):
        if each.etag and each.etag != (NO_ETAG if contact is None else contact.etag):
            return Failed(Reason.ETAG_MISMATCH, name=each.contact.contact_id)
    created = rows.count(None)
    if user.contacts + created > CONTACTS_MAX:
        return Failed(Reason.TOO_MANY_CONTACTS)

    updated = []
    for each, row, contact in zip(updates, rows, previous, strict=True):
        if contact is None:
            contact = contact_pb2.Contact(contact_id=each.contact.contact_id)  # noqa: PLW2901
            user.deleted_contacts -= _delete_tombstone(space, user_id, contact.contact_id)
        mute_ns = contact.mute_until.ToNanoseconds()
        _set_fields(space, contact, each)
        if contact.mute_until.ToNanoseconds() != mute_ns:
            _note_muting(space, user_id, contact)
        _move_change(space, user_id, contact, _CHANGED)
        contact.mod_revision = space.revision
        contact.etag = str(space.revision)
        space.put(
            keys.contact_key(user_id, contact.contact_id), contact.SerializeToString(deterministic=True), row
        )
        updated.append(contact)
    if created:
        space.touched.visibility[user_id] = None
        user.contacts += created
        put_user(space, user_id, user, user_row)
    return updated


def _note_muting(space: UserSpace, user_id: str, contact: contact_pb2.Contact) -> None:
    """Records a change of `mute_until` in the journal, because it is also a setting of the conversation."""
    name = conversation_rows.name_of(contact.contact_id, "")
    journal.add(space, keys.user_key(user_id), name, journal.SUMMARY)
    push_feed.note_muting(space, user_id)


def _default_paths(space: UserSpace, contact: contact_pb2.Contact) -> Sequence[str]:
    """Returns the fields that an update without a mask sets."""
    if space.level < features.PARTIAL_UPDATES:
        return FIELDS
    return [field.name for field, _ in contact.ListFields() if field.name in FIELDS]


def _set_fields(space: UserSpace, contact: contact_pb2.Contact, update: contact_pb2.ContactUpdate) -> None:
    for path in update.update_mask.paths or _default_paths(space, update.contact):
        if path != "mute_until":
            setattr(contact, path, getattr(update.contact, path))
        elif update.contact.HasField("mute_until"):
            contact.mute_until.CopyFrom(update.contact.mute_until)
        else:
            contact.ClearField("mute_until")


def _move_change(space: UserSpace, user_id: str, contact: contact_pb2.Contact, row: bytes) -> None:
    """Moves a contact's row in the change index to this revision, so that each contact is listed once."""
    if contact.mod_revision:
        space.delete(keys.contact_change_key(user_id, contact.mod_revision, contact.contact_id), _CHANGED)
    space.put(keys.contact_change_key(user_id, space.revision, contact.contact_id), row, None)


def _delete_tombstone(space: UserSpace, user_id: str, contact_id: str) -> int:
    """Deletes a contact's tombstone. Returns the number deleted, 0 or 1."""
    deletion_key = keys.contact_deletion_key(user_id, contact_id)
    row = space.get(deletion_key)
    if row is None:
        return 0
    (revision,) = _REVISION.unpack(row)
    space.delete(deletion_key, row)
    space.delete(keys.contact_change_key(user_id, revision, contact_id), _DELETED)
    return 1


def _oldest_tombstone(state: StateReader, user_id: str, floor_revision: int) -> tuple[int, str]:
    """Returns the revision and contact ID of the oldest tombstone."""
    _, end = keys.of_user_range(user_id, b"d")
    start = keys.contact_change_key(user_id, floor_revision + 1, "")
    # The skipped rows end up below the next floor, so each row is skipped only once.
    row_key = next(row_key for row_key, row in state.scan(start, end) if row == _DELETED)
    return keys.revision_and_contact_of_row(row_key)


def _export(subject: exports.Subject) -> exports.Items:
    """Includes the tombstones that are kept for devices that have not synchronized their contacts."""
    for contact in scan(subject.state, subject.user_id):
        yield "contact", contact
    for row_key, row in subject.state.scan(*keys.of_user_range(subject.user_id, b"d")):
        if is_deletion(row):
            revision, contact_id = keys.revision_and_contact_of_row(row_key)
            yield "deleted_contact", {"contact_id": contact_id, "revision": str(revision)}
    for blocked in blocks.scan(subject.state, subject.user_id):
        yield "blocked", blocked


for _tag in (b"b", b"c", b"d"):
    Kind(USER, _tag, "accounts", export=_export).declare()
