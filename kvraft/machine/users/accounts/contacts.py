"""Contacts, and the change index with which a device synchronizes its copy from a revision.

A contact is stored under its ID and indexed under the revision of its last change. A deleted contact keeps a
tombstone in the index, and a row that points to it, until it is created again. One scan therefore lists each
changed contact once. At most 10,000 tombstones of a user are kept. Those of one revision are discarded
together, and `UserRow.contacts_floor_revision` is the last such revision.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import NamedTuple

from kvraft.api.limits import CONTACTS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import account_events, blocks
from kvraft.machine.users.accounts.settings import copy_fields
from kvraft.machine.users.core import exports, keys
from kvraft.machine.users.core.registry import PLAIN_WORK, command
from kvraft.machine.users.core.row_kinds import USER, Kind
from kvraft.machine.users.core.rows import find_user, first_revision, put_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, journal
from kvraft.machine.users.queues import push_feed
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2, user_data_pb2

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
    return map(contact_pb2.Contact.FromString, scan_encoded(state, user_id, after))


def scan_encoded(state: StateReader, user_id: str, after: str = "") -> Iterator[bytes]:
    """Like `scan`, without decoding them."""
    start, end = keys.of_user_range(user_id, b"c")
    if after:
        start = keys.contact_key(user_id, after) + b"\x00"
    return map(itemgetter(1), state.scan(start, end))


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


def ids_changed_after(state: StateReader, user_id: str, revision: int) -> set[str]:
    """Returns the IDs of the contacts that were changed or deleted after `revision`."""
    _, end = keys.of_user_range(user_id, b"d")
    rows = state.scan(keys.contact_change_key(user_id, revision + 1, ""), end)
    return {keys.revision_and_contact_of_row(row_key)[1] for row_key, _ in rows}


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
    return contact_pb2.BatchUpdateContactsResponse(etag=str(space.revision) if space.changed else "")


def _change_work(_state: StateReader, change: user_data_pb2.ChangeContactsCommand) -> int:
    return PLAIN_WORK * (1 + len(change.updates) + len(change.removed_ids))


@command("change_contacts", work=_change_work)
def change(
    space: UserSpace, command: user_data_pb2.ChangeContactsCommand
) -> contact_pb2.UploadContactsResponse | Failed:
    """Applies one step of an upload."""
    updated = _update(space, command.user_id, command.updates)
    if isinstance(updated, Failed):
        return updated
    return contact_pb2.UploadContactsResponse(
        changed=sum(each.mod_revision == space.revision for each in updated),
        removed=_delete(space, command.user_id, command.removed_ids),
    )


@command("delete_contact")
def delete(
    space: UserSpace, request: contact_pb2.DeleteContactRequest
) -> contact_pb2.DeleteContactResponse | Failed:
    """Deletes a contact, if the user has it."""
    if space.get(keys.user_key(request.user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    contact = find(space.state, request.user_id, request.contact_id) if request.etag else None
    if contact is not None and contact.etag != request.etag:
        return Failed(Reason.ETAG_MISMATCH)
    return contact_pb2.DeleteContactResponse(
        deleted=_delete(space, request.user_id, [request.contact_id]) > 0
    )


def _delete(space: UserSpace, user_id: str, contact_ids: Sequence[str]) -> int:
    """Deletes those of some contacts that an existing user has, and returns their number."""
    deleted = 0
    for contact_id in contact_ids:
        row_key = keys.contact_key(user_id, contact_id)
        if (row := space.get(row_key)) is None:
            continue
        contact = contact_pb2.Contact.FromString(row)
        space.delete(row_key, row)
        _move_change(space, user_id, contact, _DELETED)
        if contact.HasField("mute_until"):
            _note_muting(space, user_id, contact)
        space.put(keys.contact_deletion_key(user_id, contact_id), _REVISION.pack(space.revision), None)
        deleted += 1
    if deleted and (found := find_user(space.state, user_id)):
        user, user_row = found
        # Presence may be visible to contacts only.
        space.touched.visibility[user_id] = None
        user.contacts -= deleted
        user.deleted_contacts += deleted
        _discard_tombstones(space, user_id, user)
        put_user(space, user_id, user, user_row)
        account_events.notify(space, user_id)
    return deleted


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
    for each, row, stored in zip(updates, rows, previous, strict=True):
        before = stored or contact_pb2.Contact(contact_id=each.contact.contact_id)
        contact = with_update(before, each, space.level)
        updated.append(contact)
        if stored is None:
            user.deleted_contacts -= _delete_tombstone(space, user_id, contact.contact_id)
        elif contact == stored and space.level >= features.CONTACT_UPLOADS:
            continue
        if contact.mute_until.ToNanoseconds() != before.mute_until.ToNanoseconds():
            _note_muting(space, user_id, contact)
        _move_change(space, user_id, contact, _CHANGED)
        contact.mod_revision = space.revision
        contact.etag = str(space.revision)
        space.put(
            keys.contact_key(user_id, contact.contact_id), contact.SerializeToString(deterministic=True), row
        )
    if created:
        space.touched.visibility[user_id] = None
        user.contacts += created
        put_user(space, user_id, user, user_row)
    if any(contact.mod_revision == space.revision for contact in updated):
        account_events.notify(space, user_id)
    return updated


def _note_muting(space: UserSpace, user_id: str, contact: contact_pb2.Contact) -> None:
    """Records a change of `mute_until` in the journal, because it is also a setting of the conversation."""
    name = conversation_rows.name_of(contact.contact_id, "")
    journal.add(space, keys.user_key(user_id), name, journal.SUMMARY)
    push_feed.note_muting(space, user_id)


def _default_paths(contact: contact_pb2.Contact, level: int) -> Sequence[str]:
    """Returns the fields that an update without a mask sets."""
    if level < features.PARTIAL_UPDATES:
        return FIELDS
    return [field.name for field, _ in contact.ListFields() if field.name in FIELDS]


def with_update(
    before: contact_pb2.Contact, update: contact_pb2.ContactUpdate, level: int = features.LATEST
) -> contact_pb2.Contact:
    """Returns a copy of a contact with the fields that an update sets."""
    contact = contact_pb2.Contact()
    contact.CopyFrom(before)  # `copy.copy` would pickle it
    copy_fields(update.contact, contact, update.update_mask.paths or _default_paths(update.contact, level))
    return contact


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


def _discard_tombstones(space: UserSpace, user_id: str, user: row_pb2.UserRow) -> None:
    """Deletes the tombstones of the oldest revisions while the user has too many, and raises the floor."""
    if user.deleted_contacts <= DELETIONS_MAX:
        return
    _, end = keys.of_user_range(user_id, b"d")
    start = keys.contact_change_key(user_id, user.contacts_floor_revision + 1, "")
    discarded_ids: list[str] = []
    # The skipped rows end up below the next floor, so each row is skipped only once.
    for row_key, row in space.state.scan(start, end):
        revision, contact_id = keys.revision_and_contact_of_row(row_key)
        is_enough = user.deleted_contacts - len(discarded_ids) <= DELETIONS_MAX
        if is_enough and revision > user.contacts_floor_revision:
            break
        if row == _DELETED:
            user.contacts_floor_revision = revision
            discarded_ids.append(contact_id)
    for contact_id in discarded_ids:
        user.deleted_contacts -= _delete_tombstone(space, user_id, contact_id)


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
