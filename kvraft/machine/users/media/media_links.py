"""The lifetime of grants. Each is decided by its message's link, in the shard of the destination.

A grant ends when its message is deleted, disappears or loses its group. Without history, it also ends with
the message's TTL, but not with an acknowledgement: the device may download the file later. The default TTL
counts only for a file with `expires_with_message`. With history, a grant ends with its last *holder*. Each
log is one, and hands over to the users who may have a queued copy:

    media_removal (log to link) -> media_probe (link to users) -> media_release (`media_holds` to link)

Under the legacy policy, only deletion and disappearance end a grant.

Only the link sends the grant and its withdrawal to the file, so they arrive in order.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.media_row_pb2 import MediaLinkRow, MediaShareRow, MediaSweepRow
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import channel_rows, effects, group_rows, keys, policy, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.row_kinds import Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import removals
from kvraft.machine.users.media import media_rows
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

_MEMBERS_AT_ONCE, _LINKS_AT_ONCE = 50, 100
_Grant, _Copies = cell_pb2.Effect.MediaShare, cell_pb2.Effect.MediaCopies


def links_of(state: StateReader, message: bytes) -> Iterator[tuple[bytes, MediaLinkRow]]:
    """Yields the links of a <message>, or of all messages with a digest."""
    for row_key, row in media_rows.prefixed(state, media_rows.link_key(message)):
        yield row_key, media_rows.decode_link(row)


def _find(state: StateReader, message: bytes, revision: int) -> tuple[bytes, MediaLinkRow] | None:
    """Returns the link of a message, unless it is withdrawn. A link of level 2 has no revision, so it stands
    for any message that has no other."""
    found = {link.share.revision: (row_key, link) for row_key, link in links_of(state, message)}
    row_key, link = found.get(revision) or found.get(0) or (b"", None)
    return None if link is None or link.is_withdrawn else (row_key, link)


def of_forward(
    state: StateReader, user_id: str, media_id: str, *, may_have_ended: bool = False
) -> tuple[bytes, MediaLinkRow] | None:
    """Returns the link that the IDs in the URI of a forward name."""
    message = media_rows.forwarding_message(media_id)
    for row_key, link in () if message is None else links_of(state, message):
        sender = media_rows.pseudonym(media_rows.object_of_link(row_key), user_id)
        if link.share.readers[:1] == [sender] and (may_have_ended or not link.is_withdrawn):
            return row_key, link
    return None


def add(space: UserSpace, row_key: bytes, link: MediaLinkRow) -> None:
    """Stores a new link and sends its grant to the file."""
    _delete(space, row_key)
    link.is_changed = True
    _advance(space, row_key, link)


def resend(space: UserSpace, row_key: bytes, link: MediaLinkRow) -> None:
    """Has the timer of a stored link send its grant to the file again."""
    link.is_changed = True
    _put(space, row_key, link, space.clock_ms)


def _put(space: UserSpace, row_key: bytes, link: MediaLinkRow, due_ms: int) -> None:
    """Writes a link and moves its timer to `due_ms` (0: none)."""
    timers.move(space, link.due_ms, due_ms, media_rows.LINK_TIMER, row_key)
    link.due_ms = due_ms
    space.put(row_key, link.SerializeToString(deterministic=True), space.get(row_key))


def _delete(space: UserSpace, row_key: bytes) -> None:
    if (row := space.get(row_key)) is not None:
        space.delete(row_key, row)
        if due_ms := media_rows.decode_link(row).due_ms:
            timers.delete(space, due_ms, media_rows.LINK_TIMER, row_key)


@effects.handler("media_unlink")
def _unlink(space: UserSpace, _: object, effect: Effect) -> None:
    _delete(space, effect.body)


def withdraw(space: UserSpace, row_key: bytes, link: MediaLinkRow, revision: int) -> None:
    """Ends the grant of the message with this revision. The file decides when the link is deleted."""
    if link.share.revision == revision:
        link.is_withdrawn = True
        _put(space, row_key, link, 0)
    body = _Grant(file=link.file, message=media_rows.message_of_link(row_key))
    body.row.CopyFrom(MediaShareRow(revision=revision))
    _send(space, row_key, [keys.owner_of_row(link.file)], Effect(space, "media_withdrawal", body))


def forget(space: UserSpace, row_key: bytes, link: MediaLinkRow) -> None:
    """Like `withdraw`, but deletes the link at once: the file may no longer have the grant."""
    withdraw(space, row_key, link, link.share.revision)
    _delete(space, row_key)


def _send(space: UserSpace, row_key: bytes, user_ids: list[str], effect: Effect) -> None:
    """Sends an effect from the link's shard. Call it last, because a local handler may change or delete the
    link."""
    effects.send(space, media_rows.shard_of_message(media_rows.message_of_link(row_key)), user_ids, effect)


def _advance(space: UserSpace, row_key: bytes, link: MediaLinkRow) -> None:
    """Withdraws a grant that has ended. Otherwise stores the link, and updates the file's copy."""
    is_unheld = link.has_history and not link.holders
    ends = [link.expire_ms] if link.expire_ms else []
    if is_unheld:
        ends.append(link.keep_until_ms)
    if ends and min(ends) <= space.clock_ms:
        withdraw(space, row_key, link, link.share.revision)
        return
    message, is_changed = media_rows.message_of_link(row_key), link.is_changed
    link.is_changed = False
    _put(space, row_key, link, min(ends, default=0))
    if is_changed and media_rows.accept_ms_of(message):  # a link of level 2 lacks the readers
        body = _Grant(file=link.file, object_name=media_rows.object_of_link(row_key), message=message)
        body.row.CopyFrom(link.share)
        _send(space, row_key, [keys.owner_of_row(link.file)], Effect(space, "media_share", body))


def _on_timer(space: UserSpace, row_key: bytes) -> None:
    """Handles a link's timer. While a group's log hands over to its members, it probes the next ones;
    otherwise it ends or updates the grant."""
    link = media_rows.decode_link(space.get(row_key) or b"")
    link.due_ms = 0  # the timer that fired is gone
    if not link.HasField("probed_id"):
        _advance(space, row_key, link)
        return
    members = list(
        islice(group_rows.members(space.state, link.share.group_id, link.probed_id), _MEMBERS_AT_ONCE)
    )
    user_ids = [each.user_id for each in members if each.join_revision <= link.share.revision]
    space.looked_at += len(members)
    link.holders += len(user_ids)
    if len(members) == _MEMBERS_AT_ONCE:
        link.probed_id = members[-1].user_id
    else:
        link.ClearField("probed_id")
        link.holders -= 1  # the log
    _put(space, row_key, link, space.clock_ms)
    _probe(space, row_key, link, user_ids)


def _probe(space: UserSpace, row_key: bytes, link: MediaLinkRow, user_ids: list[str]) -> None:
    """Has these users report when they no longer have the message queued (`media_holds`)."""
    message = media_rows.message_of_link(row_key)
    accept_ms = media_rows.accept_ms_of(message) or space.clock_ms
    body = _Copies(message=message, revision=link.share.revision, accept_ms=accept_ms)
    _send(space, row_key, user_ids, Effect(space, "media_probe", body))


@removals.listener
def _report_removal(space: UserSpace, owner_id: str, revision: int, message: message_pb2.Message) -> None:
    """Notifies a message's link that a log has dropped the message."""
    if not media_rows.has_file(message) or policy.is_legacy(space):
        return
    body = _Copies(message=media_rows.digest_of(message), revision=revision, group_id=message.group_id)
    body.logs = 1 if message.group_id or message.user_id == message.sender_id else 2
    if not message.group_id:
        body.user_ids.append(owner_id)
    effects.send(space, owner_id, [message.group_id or message.user_id], Effect(space, "media_removal", body))


@effects.handler("media_removal")
def _on_removal(space: UserSpace, _: object, effect: Effect) -> None:
    """Hands a log's hold over to the users who may have a queued copy, or releases it if all copies have
    expired."""
    body = effect.body
    if (found := _find(space.state, body.message, body.revision)) is None:
        return
    row_key, link = found
    if not link.share.revision:  # of level 2
        link.share.revision, link.share.group_id = body.revision, body.group_id
        link.has_history, link.holders = True, body.logs
        link.queued_until_ms = space.clock_ms + DEFAULT_TTL_MS
    object_name = media_rows.object_of_link(row_key)
    if any(media_rows.pseudonym(object_name, each) in link.share.excluded for each in body.user_ids):
        return  # a restore has brought back an entry whose pending effect was cleared
    if link.queued_until_ms <= space.clock_ms:
        _release(space, row_key, link, list(body.user_ids), 1)
    elif body.group_id and channel_rows.is_channel(space.state, body.group_id):
        link.keep_until_ms = link.queued_until_ms  # the link cannot list so many members
        _release(space, row_key, link, [], 1)
    elif body.group_id:
        link.probed_id = ""
        _put(space, row_key, link, space.clock_ms)
    else:
        _put(space, row_key, link, link.due_ms)
        _probe(space, row_key, link, list(body.user_ids))


@effects.handler("media_release")
def _on_release(space: UserSpace, _: object, effect: Effect) -> None:
    body = effect.body
    if (found := _find(space.state, body.message, body.revision)) is not None and found[1].has_history:
        _release(space, *found, list(body.user_ids), len(body.user_ids))


def _release(space: UserSpace, row_key: bytes, link: MediaLinkRow, user_ids: list[str], holders: int) -> None:
    """Subtracts holders from a link, and ends the access of these users."""
    link.holders = max(0, link.holders - holders)
    object_name = media_rows.object_of_link(row_key)
    link.share.excluded.extend(media_rows.pseudonym(object_name, each) for each in user_ids)
    link.is_changed = True
    if link.share.group_id and link.holders:
        _put(space, row_key, link, space.clock_ms)  # the timer sends one update for many reports
    else:
        _advance(space, row_key, link)


def revoke(space: UserSpace, user_id: str, row_key: bytes, link: MediaLinkRow) -> None:
    """Ends the grant of a forward on behalf of its sender."""
    body = _Copies(message=media_rows.message_of_link(row_key), revision=link.share.revision)
    effect = Effect(space, "media_revocation", body)
    effects.send(space, user_id, [media_rows.shard_of_message(body.message)], effect)


@effects.handler("media_revocation", early=True)
def _on_revocation(space: UserSpace, _: object, effect: Effect) -> None:
    if (found := _find(space.state, effect.body.message, effect.body.revision)) is not None:
        withdraw(space, *found, effect.body.revision)


def end_group(space: UserSpace, group_id: str) -> None:
    """Starts to withdraw the grants of a group that is being deleted."""
    prefix = media_rows.links_prefix(keys.group_key(group_id))
    if not policy.is_legacy(space) and any(media_rows.prefixed(space.state, prefix)):
        row_key = media_rows.sweep_key(group_id, space.revision)
        _put_sweep(space, row_key, MediaSweepRow(group_id=group_id, after=prefix))


def _put_sweep(space: UserSpace, row_key: bytes, sweep: MediaSweepRow) -> None:
    sweep.due_ms = space.clock_ms
    timers.put(space, sweep.due_ms, media_rows.SWEEP_TIMER, row_key)
    space.put(row_key, sweep.SerializeToString(deterministic=True), space.get(row_key))


def _sweep(space: UserSpace, row_key: bytes) -> None:
    """Withdraws the next grants of a deleted group. It skips the slot's links of other owners, and those of a
    new group with the same ID."""
    previous = space.get(row_key) or b""
    sweep, end = MediaSweepRow.FromString(previous), prefix_end(media_rows.links_prefix(row_key))
    found = [key for key, _ in islice(space.state.scan(sweep.after + b"\0", end), _LINKS_AT_ONCE)]
    space.looked_at += len(found)
    for link_key in found:
        if media_rows.is_sweep(link_key):
            continue
        link = media_rows.decode_link(space.get(link_key) or b"")
        is_of_group = link.share.group_id == sweep.group_id and link.share.revision < keys.seq_of_row(row_key)
        if is_of_group and not link.is_withdrawn:
            withdraw(space, link_key, link, link.share.revision)
    if len(found) == _LINKS_AT_ONCE:
        sweep.after = found[-1]
        _put_sweep(space, row_key, sweep)
    else:
        space.delete(row_key, previous)


_LINK_TIMER = Timer(
    media_rows.LINK_TIMER,
    lambda row: media_rows.decode_link(row).due_ms or None,
    _on_timer,
    lambda row_key: not media_rows.is_sweep(row_key),
)
_SWEEP_TIMER = Timer(
    media_rows.SWEEP_TIMER,
    lambda row: MediaSweepRow.FromString(row).due_ms or None,
    _sweep,
    media_rows.is_sweep,
)
Kind(keys.RowKind.MEDIA_LINK, b"", "media", [_LINK_TIMER, _SWEEP_TIMER]).declare()
