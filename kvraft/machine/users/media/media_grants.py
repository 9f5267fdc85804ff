"""Who can read a media file: its owner, and the participants of each message that references it.

A message adds one grant, however large its group is. A blocked message adds one too, without the blocker, so
that the sender cannot tell the difference. `media_links` decides when a grant ends. The protos and
the findings of a check call it a share.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from kvraft.api import media_uris
from kvraft.api.limits import AHEAD_MS_MAX, HISTORY_AGE_MS_MAX, MEDIA_REFERENCES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.media_row_pb2 import MediaLinkRow, MediaRow, MediaShareRow
from kvraft.machine import features
from kvraft.machine.plain import Outgoing, Recipient, Times
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.core import channel_rows, effects, group_rows, keys, placement, policy
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversations, history_rows, retention
from kvraft.machine.users.media import media, media_links, media_rows
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2, message_pb2

WITHDRAWN_MS = 10_000
"""How long a sharded cluster keeps a file after its last grant. A message that another cell has accepted in
the meantime restores it."""
_Grant = cell_pb2.Effect.MediaShare


class Attachment(NamedTuple):
    """The file of a message that is being sent."""

    file: bytes
    row: MediaRow
    times: Times


def resolve(
    state: StateReader, user_id: str, media_id: str, viewer_id: str, *, may_have_ended: bool = False
) -> tuple[bytes, MediaRow] | None:
    """Returns the key and row of a stored file if the viewer may read it. An empty `viewer_id` is the
    application. The IDs of a forward give access through that message only, and with `may_have_ended` also
    after it."""
    file = media_rows.file_key(user_id, media_id)
    row = media_rows.find(state, file)
    grants: Iterable[MediaShareRow] = _grants_of(state, file)
    if row is None and (
        forward := media_links.of_forward(state, user_id, media_id, may_have_ended=may_have_ended)
    ):
        file, grants = forward[1].file, [forward[1].share]
        row = media_rows.find(state, file)
        if row is not None and row.object_name != media_rows.object_of_link(forward[0]):
            return None  # the ID was used again
    if row is None or not row.create_ms:
        return None
    is_allowed = viewer_id in ("", keys.owner_of_row(file)) or _is_granted(state, grants, row, viewer_id)
    return (file, row) if is_allowed else None


def readable(state: StateReader, user_id: str, media_id: str, viewer_id: str) -> MediaRow | None:
    """Like `resolve`, without the key."""
    found = resolve(state, user_id, media_id, viewer_id)
    return None if found is None else found[1]


def _grants_of(state: StateReader, file: bytes) -> Iterator[MediaShareRow]:
    for _, row in state.scan(*media_rows.grants_range(file)):
        yield MediaShareRow.FromString(row)


def _is_granted(state: StateReader, grants: Iterable[MediaShareRow], row: MediaRow, viewer_id: str) -> bool:
    """Returns whether one of the grants covers a viewer: as a named reader, or as a member of its group at
    the time."""
    viewer = _digest(row, viewer_id)
    since = state.get(media_rows.reader_key(viewer_id))
    for grant in grants:
        if viewer in grant.excluded or (grant.group_id and _has_cleared(state, grant, viewer_id)):
            continue
        # An earlier grant was for an erased user who had the same ID.
        if viewer in grant.readers and since is not None and int.from_bytes(since, "big") <= grant.revision:
            return True
        if (
            grant.group_id
            and _was_member(state, grant, viewer_id)
            and not (grant.is_unchecked and _blocks_sender(state, row, grant, viewer_id))
        ):
            return True
    return False


def _has_cleared(state: StateReader, grant: MediaShareRow, viewer_id: str) -> bool:
    """Returns whether a member has cleared the grant's message. That changes only their view, so the link
    does not record it."""
    view = state.get(history_rows.group_view(viewer_id, grant.group_id).thread())
    return view is not None and grant.revision <= history_rows.decode_thread(view).cleared_revision


def _blocks_sender(state: StateReader, row: MediaRow, grant: MediaShareRow, viewer_id: str) -> bool:
    """Returns whether a viewer now blocks a grant's sender in groups. It stands in for the blocks that could
    not be read at the send. The grant has only a pseudonym, so each block is hashed."""
    return any(
        each.scope == contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
        and _digest(row, each.user_id) in grant.readers
        for each in blocks.scan(state, viewer_id)
    )


def group_blockers(state: StateReader, message: Outgoing | message_pb2.Message) -> list[str]:
    """Returns the members of a message's group who block its sender. A channel has too many to read, so its
    downloads check the blocks."""
    if channel_rows.is_channel(state, message.group_id):
        return []
    members = group_rows.member_ids(state, message.group_id)
    return [each for each in members if blocks.rejects(state, each, message)]


def has_read_blocks(space: UserSpace) -> bool:
    """Returns whether a group message with a file comes with the blocks of members in other cells."""
    return space.foreign_revision > 0 and space.level >= features.CROSS_CELL_MEDIA


def _was_member(state: StateReader, grant: MediaShareRow, viewer_id: str) -> bool:
    """Returns whether a viewer was in the group when the message was sent. An ended membership is known only
    from their history, as long as that has the message."""
    member = group_rows.member(state, grant.group_id, viewer_id)
    if member is not None and member.join_revision <= grant.revision:
        return True
    seen = conversations.find(state, history_rows.group_view(viewer_id, grant.group_id))
    if seen is None:
        return False
    return next(seen.entries(grant.revision - 1, grant.revision, level=0), None) is not None


def prepare(space: UserSpace, message: Outgoing, times: Times) -> Failed | None:
    """Sets `message.attachment`, or returns why the sender cannot attach the file. Changes no row."""
    if message.media is None or space.level < features.MEDIA or not media_rows.has_file(message):
        return None
    named = media_uris.parse(message.media.uri)
    found = None if named is None else resolve(space.foreign, *named, message.sender_id)
    if found is None:
        return Failed(Reason.MEDIA_NOT_FOUND)
    file, row = found
    space.looked_at += row.references
    space.advance_to(reader_floor(space.foreign, message.sender_id))
    if message.media.size_bytes not in (0, row.size_bytes) or message.media.sha256 not in (b"", row.sha256):
        return Failed(Reason.MEDIA_REF_MISMATCH)
    if row.references >= MEDIA_REFERENCES_MAX:
        return Failed(Reason.TOO_MANY_MEDIA_REFERENCES)
    if row.expires_with_message and not message.keep_history and not times.expire_ms:
        times = Times(times.due_ms, (times.due_ms or space.clock_ms) + DEFAULT_TTL_MS)
    message.attachment = Attachment(file, row, times)
    if space.level >= features.MESSAGE_LIFETIME:
        _name_sender(space, message, file)
    return None


def _name_sender(space: UserSpace, message: Outgoing, file: bytes) -> None:
    """Makes the URI name the sender, so that a forward does not reveal who uploaded the file."""
    owner_id, media_id = media_rows.ids_of(file)
    if owner_id != message.sender_id:
        media_id = media_rows.forward_id(media_rows.message_of(message, space.clock_ms))
    changed = message_pb2.Message.FromString(message.encoded)
    changed.media.uri = media_uris.uri_of(message.sender_id, media_id)
    message.encoded, message.media = changed.SerializeToString(deterministic=True), changed.media


def reader_floor(state: StateReader, user_id: str) -> int:
    """Returns the lowest revision for a grant to a user whose cell is ahead of this one. A lower one would
    look like that of an erased user with the same ID."""
    since, found = state.get(media_rows.reader_key(user_id)), find_user(state, user_id)
    if since is not None:
        return int.from_bytes(since, "big")
    return 0 if found is None else found[0].device_set_revision


def attach(space: UserSpace, message: Outgoing, addressed: Sequence[Recipient]) -> None:
    """Lets the participants of an accepted message read the file that `prepare` has found, if any."""
    if not isinstance(message.attachment, Attachment):
        return
    (file, row, times), message.attachment = message.attachment, None
    grant = _grant(space, message, row, addressed)
    if space.level >= features.MESSAGE_LIFETIME:
        row_key = media_rows.link_key(media_rows.message_of(message, space.clock_ms), row.object_name)
        media_links.add(space, row_key, _link(space, message, file, grant, times))
        return
    body = _Grant(file=file, object_name=row.object_name, message=media_rows.digest_of(message), row=grant)
    row_key = media_rows.link_key(body.message, row.object_name)
    space.put(row_key, file, space.get(row_key))  # a message ID may be reused after the deduplication window
    effect = Effect(space, "media_share", body)
    effects.send(space, message.group_id or message.user_id, [keys.owner_of_row(file)], effect)


def attach_early(space: UserSpace, message: Outgoing, addressed: Sequence[Recipient]) -> None:
    """Call before a log gets the message, because a quota may remove it at once. Below level 3 the order of
    effects is fixed, and `attach` does the work."""
    if space.level >= features.MESSAGE_LIFETIME:
        attach(space, message, addressed)


def _link(
    space: UserSpace, message: Outgoing, file: bytes, grant: MediaShareRow, times: Times
) -> MediaLinkRow:
    """Returns the link of a new message, with the times and holders that end its grant (`media_links`)."""
    link = MediaLinkRow(
        file=file, share=grant, has_history=message.keep_history, expire_ms=message.disappear_ms
    )
    if not message.keep_history:
        if times.expire_ms and not policy.is_legacy(space):
            link.expire_ms = min(link.expire_ms or times.expire_ms, times.expire_ms)
        return link
    link.holders = len(set(grant.readers))  # the logs: a group's, or one for each side that has the message
    expire_ms = times.expire_ms
    if message.group_id and not policy.is_legacy(space):
        age_ms = retention.max_age_ms(space, "", message.group_id)
        expire_ms = retention.queue_expiry(expire_ms, space.clock_ms, age_ms)
    link.queued_until_ms = expire_ms or space.clock_ms + DEFAULT_TTL_MS
    if not message.group_id and len(grant.readers) == 1:
        # A blocked sender must not see the file go earlier than that of a delivered message.
        age_ms = retention.max_age_ms(space, message.user_id)
        if age_ms == HISTORY_AGE_MS_MAX and space.level >= features.LASTING_HISTORY:
            age_ms = AHEAD_MS_MAX  # nobody could free it, and by then the recipient may have cleared it
        link.keep_until_ms = space.clock_ms + age_ms
    return link


def _grant(
    space: UserSpace, message: Outgoing, row: MediaRow, addressed: Sequence[Recipient]
) -> MediaShareRow:
    """Returns the grant of a new message, and records its named readers. A group's members are not listed:
    only those who block the sender are, as exclusions."""
    space.looked_at += 2 * len(addressed)
    blockers = [each.user_id for each in addressed if each.is_blocking]
    grant = MediaShareRow(revision=space.revision, group_id=message.group_id)
    if message.group_id:
        if channel_rows.is_channel(space.state, message.group_id):
            grant.is_unchecked = True
        elif has_read_blocks(space):
            blockers, grant.is_unchecked = group_blockers(space.foreign, message), space.lacks_foreign_rows
        grant.excluded.extend(_digest(row, user_id) for user_id in blockers)
    is_received = not message.group_id and not blockers
    destination_id = message.group_id or message.user_id
    for user_id in (message.sender_id, message.user_id) if is_received else (message.sender_id,):
        grant.readers.append(_digest(row, user_id))
        effect = Effect(space, "media_reader", True)
        effect.knows_owners = True
        effects.send(space, destination_id, [user_id], effect)
    return grant


@effects.handler("media_reader", for_users=True, early=True)
def _add_reader(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Records the revision of a user's first grant. Earlier grants are then known to be those of an erased
    user with the same ID."""
    for user_id in user_ids:
        reader = media_rows.reader_key(user_id)
        if space.get(reader) is None and space.get(keys.user_key(user_id)) is not None:
            space.put(reader, effect.revision.to_bytes(8, "big"), None)


@effects.handler("media_share", early=True)
def _add_grant(space: UserSpace, _: object, effect: Effect) -> None:
    """Stores a grant with its file, which may have been deleted in the meantime."""
    grant = effect.body
    row = media_rows.find(space.state, grant.file)
    if row is None or row.object_name != grant.object_name:
        media.unlink(space, grant.file, grant.message, grant.object_name)
        return
    previous = space.get(grant.file + grant.message)
    space.put(grant.file + grant.message, grant.row.SerializeToString(deterministic=True), previous)
    if previous is None:
        if grant.message in row.ended_forwards:  # a restore has brought back its message
            row.ended_forwards.remove(grant.message)
        if row.withdrawn_create_ms:
            media.set_withdrawn(space, grant.file, row, is_withdrawn=False)
        row.references += 1
        media.put(space, grant.file, row, row.expire_ms)


def linked_files(state: StateReader, message: media_rows.Named) -> tuple[bytes, list[bytes]]:
    """Returns the digest of a message, and the keys of the files that still list it."""
    digest = media_rows.digest_of(message)
    return digest, [link.file for _, link in media_links.links_of(state, digest)]


def withdraw(space: UserSpace, message: media_rows.Named, revision: int) -> None:
    """Withdraws the access that the message of this revision gave."""
    for row_key, link in list(media_links.links_of(space.state, media_rows.digest_of(message))):
        is_of_level_2 = not media_rows.accept_ms_of(media_rows.message_of_link(row_key))
        if is_of_level_2 or (link.share.revision == revision and not link.is_withdrawn):
            media_links.withdraw(space, row_key, link, revision)


@effects.handler("media_withdrawal", early=True)
def _remove_grant(space: UserSpace, _: object, effect: Effect) -> None:
    """Deletes a grant, if it exists. A file goes with its last reference."""
    file, digest = effect.body.file, effect.body.message
    row, grant = media_rows.find(space.state, file), space.get(file + digest)
    if row is None or grant is None:
        return
    stored = MediaShareRow.FromString(grant)
    if stored.revision != effect.body.row.revision:
        return  # of another message with the same ID
    if row.references == 1 and (not placement.is_sharded(space) or space.level < features.CROSS_CELL_MEDIA):
        media.remove(space, file, row)
        return
    _release_link(space, file, row, digest, stored)
    space.delete(file + digest, grant)
    row.references -= 1
    if not row.references:
        # Hidden rather than deleted, because a forward that another cell has accepted may still arrive.
        media.set_withdrawn(space, file, row, is_withdrawn=True)
    media.put(space, file, row, row.due_ms if row.references else space.clock_ms + WITHDRAWN_MS)


def _release_link(space: UserSpace, file: bytes, row: MediaRow, message: bytes, grant: MediaShareRow) -> None:
    """Deletes the link of a grant that has ended, or lists it in `row.ended_forwards`. A moderator can then
    still delete the file through the forward's URI."""
    is_forward = media_rows.accept_ms_of(message) and grant.readers[:1] != [
        _digest(row, keys.owner_of_row(file))
    ]
    if is_forward and space.level >= features.FORWARDED_FILE_DELETION:
        row.ended_forwards.append(message)
        if len(row.ended_forwards) <= MEDIA_REFERENCES_MAX:
            return
        message = row.ended_forwards.pop(0)
    media.unlink(space, file, message, row.object_name)


def _digest(row: MediaRow, user_id: str) -> bytes:
    return media_rows.pseudonym(row.object_name, user_id)
