"""Who can read a media file: its owner, and the participants of each message that references it.

A message adds one share, however large its group is. A blocked message adds one too, without the blocker, so
that the sender cannot tell the difference.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b

from kvraft.api import media_uris
from kvraft.api.limits import MEDIA_REFERENCES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.media_row_pb2 import MediaRow, MediaShareRow
from kvraft.machine import features
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.accounts.fanout import Recipient
from kvraft.machine.users.core import effects, group_rows, keys
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.media import media, media_rows
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2, message_pb2

WITHDRAWN_MS = 10_000
"""How long a sharded cluster keeps a file after its last share. A message that another cell has accepted in
the meantime restores it."""
_Share = cell_pb2.Effect.MediaShare


def readable(state: StateReader, user_id: str, media_id: str, viewer_id: str) -> MediaRow | None:
    """Returns a stored file if the viewer may read it. An empty `viewer_id` is the application."""
    file = media_rows.file_key(user_id, media_id)
    row = media_rows.find(state, file)
    if row is None or not row.create_ms:
        return None
    return row if viewer_id in ("", user_id) or _is_shared(state, file, row, viewer_id) else None


def _is_shared(state: StateReader, file: bytes, row: MediaRow, viewer_id: str) -> bool:
    viewer = _digest(row, viewer_id)
    since = state.get(media_rows.reader_key(viewer_id))
    for _, stored in state.scan(*media_rows.shares_range(file)):
        share = MediaShareRow.FromString(stored)
        # An earlier share was for an erased user who had the same ID.
        if viewer in share.readers and since is not None and int.from_bytes(since, "big") <= share.revision:
            return True
        if (
            share.group_id
            and viewer not in share.excluded
            and _was_member(state, share, viewer_id)
            and not (share.is_unchecked and _blocks_sender(state, row, share, viewer_id))
        ):
            return True
    return False


def _blocks_sender(state: StateReader, row: MediaRow, share: MediaShareRow, viewer_id: str) -> bool:
    return any(
        each.scope == contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
        and _digest(row, each.user_id) in share.readers
        for each in blocks.scan(state, viewer_id)
    )


def group_blockers(state: StateReader, message: Outgoing | message_pb2.Message) -> list[str]:
    """Returns the members of a message's group who block its sender."""
    members = group_rows.member_ids(state, message.group_id)
    return [each for each in members if blocks.rejects(state, each, message)]


def _was_member(state: StateReader, share: MediaShareRow, viewer_id: str) -> bool:
    """A membership that has ended is known only from the history, as long as that has the message."""
    member = group_rows.member(state, share.group_id, viewer_id)
    if member is not None and member.join_revision <= share.revision:
        return True
    seen = conversations.find(state, history_rows.group_view(viewer_id, share.group_id))
    return seen is not None and next(seen.entries(share.revision - 1, share.revision), None) is not None


def refusal(space: UserSpace, message: Outgoing) -> Failed | None:
    """Returns why the sender cannot attach the message's file, if there is a reason. Changes no row."""
    if message.media is None or space.level < features.MEDIA or not media_uris.is_ours(message.media.uri):
        return None
    named = media_uris.parse(message.media.uri)
    row = None if named is None else readable(space.foreign, *named, message.sender_id)
    if row is None:
        return Failed(Reason.MEDIA_NOT_FOUND)
    space.looked_at += row.references
    space.advance_to(reader_floor(space.foreign, message.sender_id))
    if message.media.size_bytes not in (0, row.size_bytes) or message.media.sha256 not in (b"", row.sha256):
        return Failed(Reason.MEDIA_REF_MISMATCH)
    if row.references >= MEDIA_REFERENCES_MAX:
        return Failed(Reason.TOO_MANY_MEDIA_REFERENCES)
    return None


def reader_floor(state: StateReader, user_id: str) -> int:
    """Returns the lowest revision for a share with a user whose cell is ahead of this one. A lower one would
    look like that of an erased user with the same ID."""
    since, found = state.get(media_rows.reader_key(user_id)), find_user(state, user_id)
    if since is not None:
        return int.from_bytes(since, "big")
    return 0 if found is None else found[0].device_set_revision


def attach(space: UserSpace, message: Outgoing, addressed: Sequence[Recipient]) -> None:
    """Lets the participants of an accepted message read its file. `refusal` has passed."""
    if message.media is None or space.level < features.MEDIA:
        return
    named = media_uris.parse(message.media.uri)
    if named is None:
        return
    file = media_rows.file_key(*named)
    row = media_rows.find(space.foreign, file)
    assert row is not None, f"file {file.hex()} was attached without a check"
    digest = media_rows.message_digest(
        message.sender_id, message.message_id, message.user_id, message.group_id
    )
    link = media_rows.link_key(digest, row.object_name)
    space.put(link, file, space.get(link))  # the message ID may be reused after the deduplication window
    share = _Share(file=file, object_name=row.object_name, message=digest)
    share.row.CopyFrom(_share(space, message, row, addressed))
    effects.send(space, message.group_id or message.user_id, [named[0]], Effect(space, "media_share", share))


def _share(
    space: UserSpace, message: Outgoing, row: MediaRow, addressed: Sequence[Recipient]
) -> MediaShareRow:
    space.looked_at += 2 * len(addressed)
    blockers = [user_id for user_id, _, is_blocking in addressed if is_blocking]
    share = MediaShareRow(revision=space.revision, group_id=message.group_id)
    if message.group_id:
        if space.has_foreign_rows and space.level >= features.CROSS_CELL_MEDIA:
            blockers, share.is_unchecked = group_blockers(space.foreign, message), space.lacks_foreign_rows
        share.excluded.extend(_digest(row, user_id) for user_id in blockers)
    is_received = not message.group_id and not blockers
    destination_id = message.group_id or message.user_id
    for user_id in (message.sender_id, message.user_id) if is_received else (message.sender_id,):
        share.readers.append(_digest(row, user_id))
        effect = Effect(space, "media_reader", True)
        effect.knows_owners = True
        effects.send(space, destination_id, [user_id], effect)
    return share


@effects.handler("media_reader", for_users=True, early=True)
def _add_reader(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Records since when a user is a reader, unless that is known."""
    for user_id in user_ids:
        reader = media_rows.reader_key(user_id)
        if space.get(reader) is None and space.get(keys.user_key(user_id)) is not None:
            space.put(reader, effect.revision.to_bytes(8, "big"), None)


@effects.handler("media_share", early=True)
def _add_share(space: UserSpace, _: object, effect: Effect) -> None:
    """Stores a share with its file, which may have been deleted in the meantime."""
    share = effect.body
    row = media_rows.find(space.state, share.file)
    if row is None or row.object_name != share.object_name:
        media.unlink(space, share.file, share.message, share.object_name)
        return
    previous = space.get(share.file + share.message)
    space.put(share.file + share.message, share.row.SerializeToString(deterministic=True), previous)
    if previous is None:
        if row.withdrawn_create_ms:
            media.set_withdrawn(space, share.file, row, is_withdrawn=False)
        row.references += 1
        media.put(space, share.file, row, row.expire_ms)


def linked_files(state: StateReader, request: message_pb2.DeleteMessageRequest) -> tuple[bytes, list[bytes]]:
    """Returns the digest of a message, and the keys of the files that still list it."""
    digest = media_rows.message_digest(
        request.sender_id, request.message_id, request.user_id, request.group_id
    )
    return digest, [file for _, file in media_rows.prefixed(state, media_rows.link_key(digest))]


def withdraw(space: UserSpace, request: message_pb2.DeleteMessageRequest, revision: int) -> None:
    """Withdraws the access that the message of this revision gave."""
    digest, files = linked_files(space.state, request)
    for file in files:
        share = _Share(file=file, message=digest, row=MediaShareRow(revision=revision))
        effect = Effect(space, "media_withdrawal", share)
        effects.send(space, request.group_id or request.user_id, [keys.owner_of_row(file)], effect)


@effects.handler("media_withdrawal", early=True)
def _remove_share(space: UserSpace, _: object, effect: Effect) -> None:
    """Deletes a share, if it exists. A file goes with its last reference."""
    file, digest = effect.body.file, effect.body.message
    row, share = media_rows.find(space.state, file), space.get(file + digest)
    if row is None or share is None:
        return
    if MediaShareRow.FromString(share).revision != effect.body.row.revision:
        return  # of another message with the same ID
    if row.references == 1 and (space.shards is None or space.level < features.CROSS_CELL_MEDIA):
        media.remove(space, file, row)
        return
    media.unlink(space, file, digest, row.object_name)
    space.delete(file + digest, share)
    row.references -= 1
    if not row.references:
        media.set_withdrawn(space, file, row, is_withdrawn=True)
    media.put(space, file, row, row.due_ms if row.references else space.clock_ms + WITHDRAWN_MS)


def _digest(row: MediaRow, user_id: str) -> bytes:
    """Returns a user's pseudonym for one file, so that no ID outlives its user in another user's rows."""
    return blake2b(user_id.encode(), digest_size=16, key=row.object_name).digest()
