"""Brings a grant and its link back into agreement after the cell of either was restored alone."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1.cell_pb2 import Effect as Posted
from kvraft.internal.v1.media_row_pb2 import MediaLinkRow, MediaShareRow
from kvraft.machine.users.core import placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.media import media_links, media_rows
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS
from kvraft.storage.interfaces import StateReader

Grant = Posted.MediaShare


def of_user(state: StateReader, user_id: str) -> Iterator[Grant]:
    """Yields the grants of a user's files, without their rows. The state may change meanwhile."""
    for media_id, row in media_rows.rows_of(state, user_id):
        file = media_rows.file_key(user_id, media_id)
        for row_key, _ in list(state.scan(*media_rows.grants_range(file))):
            yield Grant(file=file, object_name=row.object_name, message=row_key[len(file) :])


def of_link(row_key: bytes, row: bytes) -> Grant | None:
    """Like `of_user`, for a link. Returns None for a sweep."""
    if media_rows.is_sweep(row_key):
        return None
    file, message = media_rows.decode_link(row).file, media_rows.message_of_link(row_key)
    return Grant(file=file, object_name=media_rows.object_of_link(row_key), message=message)


def find(state: StateReader, grant: Grant) -> tuple[MediaLinkRow | None, MediaShareRow | None]:
    """Returns the link, and the file's copy of its grant. One of `ended_forwards` has neither."""
    row = state.get(media_rows.link_key(grant.message, grant.object_name))
    link = None if row is None else media_rows.decode_link(row)
    file, copy = media_rows.find(state, grant.file), state.get(grant.file + grant.message)
    if file is None or file.object_name != grant.object_name:
        return link, None
    if link is not None and link.is_withdrawn and grant.message in file.ended_forwards:
        link = None
    return link, None if copy is None else MediaShareRow.FromString(copy)


def agree(grant: Grant, link: MediaLinkRow | None, copy: MediaShareRow | None) -> bool:
    """Returns whether the results of `find` are as they should be once no effect is in flight."""
    if not media_rows.accept_ms_of(grant.message):  # a link of level 2 lacks the readers
        return True
    if link is None or copy is None or link.is_withdrawn:
        return link is None and copy is None
    return link.is_changed or link.share == copy


def repair(space: UserSpace, grant: Grant) -> None:
    """In the link's cell: sends the file what the link has decided. `grant.row` is the file's copy."""
    row_key = media_rows.link_key(grant.message, grant.object_name)
    if (row := space.get(row_key)) is not None:
        link = media_rows.decode_link(row)
        if link.is_withdrawn:
            media_links.forget(space, row_key, link)
        else:
            media_links.resend(space, row_key, link)
        return
    link = MediaLinkRow(file=grant.file, share=grant.row)
    restore = placement.restore_row(space.state, media_rows.shard_of_message(grant.message))
    if restore.lost_after < grant.row.revision < restore.incarnation:
        # The message is lost here, but users of other cells may have it. No holder will report.
        link.expire_ms = space.clock_ms + DEFAULT_TTL_MS
        media_links.add(space, row_key, link)
    elif grant.row.revision:
        media_links.forget(space, row_key, link)
