"""The command that mutes a conversation or makes its messages disappear.

Each user of a direct conversation stores `disappear_after`, and a change reaches the peer as an effect. The
change with the higher version wins on both sides. A side that ignores a change says so in a reply, which its
user never sees: from then on, each user's messages follow that user's own setting.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kvraft.api.limits import CONVERSATION_SETTINGS_MAX, STRANGER_SETTINGS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine.plain import Order, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import contacts, fanout, settings
from kvraft.machine.users.core import (
    calendar_time,
    effects,
    exports,
    keys,
    pending_effects,
    placement,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import PLAIN_WORK, command, reading
from kvraft.machine.users.core.row_kinds import USER, Kind, Pass, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, history_rows
from kvraft.machine.users.history.conversation_rows import Origin, Row
from kvraft.machine.users.queues import collapse_keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2
from kvraft.v1.message_pb2 import ConversationSettings

VERSION_KEPT_MS = 7 * 24 * 60 * 60 * 1000
"""How long a user who turns `disappear_after` off keeps the version, against a delayed change of the peer."""

Request = message_pb2.UpdateConversationSettingsRequest
Change = cell_pb2.Effect.Disappearance


def _paths(request: Request) -> Sequence[str]:
    return request.update_mask.paths or [field.name for field, _ in request.settings.ListFields()]


def concerns_peer(request: Request) -> bool:
    """Returns whether a request changes the other side of a direct conversation."""
    return "disappear_after" in _paths(request) and request.peer_id != request.user_id


def _reads(request: Request) -> Callable[[StateReader], object] | None:
    """A change of `disappear_after` needs to know whether the peer exists, and their incarnation."""
    peer_id = request.peer_id
    return reading(keys.user_key(peer_id), user_incarnations.key(peer_id)) if concerns_peer(request) else None


@command(
    "update_conversation_settings",
    work=5 * PLAIN_WORK,
    reads=_reads,
    awaits=lambda _, request: [request.peer_id] if concerns_peer(request) else [],
)
def update(space: UserSpace, request: Request) -> message_pb2.UpdateConversationSettingsResponse | Failed:
    """Changes the fields in the mask, or those that are set."""
    user_id, peer_id, group_id, paths = request.user_id, request.peer_id, request.group_id, _paths(request)
    if space.get(keys.user_key(user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    name = conversation_rows.name_of(peer_id, group_id)
    before = conversation_rows.find(space.state, user_id, peer_id, group_id)
    row = conversation_rows.load(space.state, user_id, name)
    settings.copy_fields(request.settings, row.settings, paths)
    after_ms = row.settings.disappear_after.ToMilliseconds()
    has_peer = concerns_peer(request) and space.foreign.get(keys.user_key(peer_id)) is not None
    if "disappear_after" in paths:
        row.incoming_ms = after_ms
        # The version exceeds the previous one. Its lowest bit names the author, so concurrent changes never
        # tie.
        row.version = 2 * max(space.revision, row.version // 2 + 1) + (user_id < peer_id)
        may_cross = has_peer and placement.is_sharded(space)
        row.keep_until_ms = space.clock_ms + VERSION_KEPT_MS if may_cross else 0
    if (refusal := _refusal(space, request, row, has_peer=has_peer)) is not None:
        return refusal
    _save(space, user_id, name, row)
    if peer_id and "mute_until" in paths:
        contacts.unmute(space, user_id, peer_id)
    after = conversation_rows.find(space.state, user_id, peer_id, group_id)
    if after != before:
        _notify(space, user_id, fanout.new_event(space, user_id, request.device_id, peer_id, group_id), after)
        space.note_own_write(user_id, request.device_id, (peer_id, group_id))
    if has_peer:  # also without a change, so that setting it again repairs a difference
        effect = Effect(
            space, "disappearance", Change(user_id=user_id, after_ms=after_ms, version=row.version)
        )
        effect.knows_owners = True
        effects.send(space, user_id, [peer_id], effect)
    return message_pb2.UpdateConversationSettingsResponse(settings=after or ConversationSettings())


def _refusal(space: UserSpace, request: Request, row: Row, *, has_peer: bool) -> Failed | None:
    """Returns why a change is refused. Membership and the limit on settings matter only if it adds a row of
    the user's own."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    if has_peer and effects.Route(space, user_id, [peer_id]).is_full():
        return Failed(Reason.OUTBOX_FULL)
    if concerns_peer(request) and row.incoming_ms and not has_peer:
        return Failed(Reason.USER_NOT_FOUND, name=peer_id)
    if row.origin is Origin.OWN or not _is_own(space, user_id, peer_id, row):
        return None
    if group_id and not _is_member(space, user_id, group_id):
        return Failed(Reason.NOT_MEMBER, name=user_id)
    is_full = conversation_rows.counts(space.state, user_id)[Origin.OWN] >= CONVERSATION_SETTINGS_MAX
    return Failed(Reason.TOO_MANY_SETTINGS) if is_full else None


def _is_member(space: UserSpace, user_id: str, group_id: str) -> bool:
    """Includes a join that is still a pending effect, because the user already sees that group."""
    return space.get(keys.user_group_key(user_id, group_id)) is not None or any(
        effect.joined == group_id for _, effect in pending_effects.of_channel(space, user_id, group_id)
    )


def _is_own(space: UserSpace, user_id: str, peer_id: str, row: Row) -> bool:
    """Returns whether a setting that the user made is in effect. A version's parity names its author."""
    is_author = row.settings.HasField("disappear_after") and row.version % 2 == (user_id < peer_id)
    return is_author or conversation_rows.mutes(space.state, row.settings, space.clock_ms)


def _origin_of(space: UserSpace, user_id: str, peer_id: str, row: Row) -> Origin:
    """Returns the limit that a row counts against. Strangers have their own, so they cannot use up the room
    of the user or of contacts."""
    if _is_own(space, user_id, peer_id, row):
        return Origin.OWN
    if not row.incoming_ms and not row.settings.HasField("disappear_after"):
        return Origin.NONE
    if row.origin in (Origin.CONTACT, Origin.STRANGER):
        return row.origin
    view = history_rows.decode_thread(space.get(history_rows.direct(user_id, peer_id).thread()) or b"")
    is_contact = view.seen_number or space.get(keys.contact_key(user_id, peer_id)) is not None
    return Origin.CONTACT if is_contact else Origin.STRANGER


def _save(space: UserSpace, user_id: str, name: bytes, row: Row) -> None:
    """Writes a row without what has ended, or deletes it if nothing is left."""
    row.due_ms = calendar_time.deadline(space.state, space.clock_ms, row.settings.mute_until.ToMilliseconds())
    if row.due_ms <= space.clock_ms:
        row.settings.ClearField("mute_until")
        row.due_ms = 0
    row.origin = _origin_of(space, user_id, conversation_rows.ids_of(name)[0], row)
    if row.origin is Origin.NONE and row.keep_until_ms > space.clock_ms:
        row.due_ms = row.keep_until_ms
    is_empty = row.origin is Origin.NONE and not row.due_ms
    conversation_rows.store(space, user_id, name, None if is_empty else row)


def _expire(space: UserSpace, row_key: bytes) -> None:
    """Handles a row's timer: the end of its muting, or of the time for which it keeps its version."""
    user_id = keys.owner_of_row(row_key)
    name = row_key[len(conversation_rows.key(user_id, b"")) :]
    _save(space, user_id, name, conversation_rows.load(space.state, user_id, name))


def _notify(
    space: UserSpace, user_id: str, event: message_pb2.Message, changed: ConversationSettings | None
) -> None:
    """Queues a `settings` event for a user. A later one of the same author replaces it."""
    event.event.settings.CopyFrom(changed or ConversationSettings())
    event.event.settings.SetInParent()
    key = collapse_keys.internal("settings", event.sender_id, event.user_id, event.group_id)
    effects.send(
        space, user_id, [user_id], Effect(space, "enqueue", Order(collapse_key=key), outgoing(event))
    )


# It is early, because the peer's side decides whether the user's next message disappears.
@effects.handler("disappearance", for_users=True, early=True)
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Applies a peer's change if its version is higher, or the peer's report that it has ignored a change or
    was erased. Reports get no reply, so the exchange ends."""
    change = effect.body
    peer_id, name = change.user_id, conversation_rows.name_of(change.user_id, "")
    for user_id in (*effect.erased_ids, *user_ids):
        if user_id in effect.erased_ids or space.get(keys.user_key(user_id)) is None:
            if not change.cause:
                _send(space, user_id, peer_id, Change(version=change.version, cause=Change.CAUSE_ERASED))
            continue
        row = conversation_rows.load(space.state, user_id, name)
        if not change.cause:
            if change.version > row.version:
                _apply_peer_change(space, user_id, row, change)
        elif change.cause == Change.CAUSE_IGNORED and change.version >= row.version:
            row.incoming_ms, row.version = change.after_ms, change.version
            _save(space, user_id, name, row)
        elif change.cause == Change.CAUSE_ERASED and change.version >= row.version:
            row.incoming_ms = row.keep_until_ms = 0
            row.settings.ClearField("disappear_after")
            _save(space, user_id, name, row)


def _apply_peer_change(space: UserSpace, user_id: str, row: Row, change: Change) -> None:
    """Applies a change of the peer, unless the user blocks them or has no room."""
    peer_id, own_ms = change.user_id, row.settings.disappear_after.ToMilliseconds()
    row.incoming_ms, row.version = change.after_ms, change.version
    origin = _origin_of(space, user_id, peer_id, row)
    rows_max = STRANGER_SETTINGS_MAX if origin is Origin.STRANGER else CONVERSATION_SETTINGS_MAX
    is_new = row.origin is Origin.NONE and origin is not Origin.NONE
    if is_new and conversation_rows.counts(space.state, user_id)[origin] >= rows_max:
        return
    is_blocked = space.get(keys.blocked_key(user_id, peer_id)) is not None
    changed = ConversationSettings()
    if change.after_ms:
        changed.disappear_after.FromMilliseconds(change.after_ms)
    if not is_blocked:
        settings.copy_fields(changed, row.settings, ["disappear_after"])
    _save(space, user_id, conversation_rows.name_of(peer_id, ""), row)
    if own_ms == change.after_ms:
        return
    if is_blocked:
        reply = Change(after_ms=own_ms, version=change.version, cause=Change.CAUSE_IGNORED)
        _send(space, user_id, peer_id, reply)
    else:
        _notify(space, user_id, fanout.new_event(space, peer_id, "", user_id, ""), changed)


def _send(space: UserSpace, user_id: str, peer_id: str, change: Change) -> None:
    change.user_id = user_id
    effects.send(space, user_id, [peer_id], Effect(space, "disappearance", change))


def resend(space: UserSpace, user_id: str, peer_id: str) -> None:
    """Sends the latest change of `disappear_after` again, to a peer whose cell was restored."""
    row = conversation_rows.load(space.state, user_id, conversation_rows.name_of(peer_id, ""))
    if row.version:
        _send(space, user_id, peer_id, Change(after_ms=row.incoming_ms, version=row.version))


def leave(space: UserSpace, user_id: str, group_id: str) -> None:
    """Deletes a former member's settings for a group, whose ID may be used again."""
    conversation_rows.store(space, user_id, conversation_rows.name_of("", group_id), None)


def _erase(space: UserSpace, row_key: bytes, encoded: bytes) -> None:
    """Deletes the settings of a user who is being erased, and turns `disappear_after` off for the peer."""
    user_id = keys.owner_of_row(row_key)
    if name := row_key.removeprefix(keys.user_key(user_id) + conversation_rows.TAG):
        version, peer_id = conversation_rows.decode(encoded).version, conversation_rows.ids_of(name)[0]
        conversation_rows.store(space, user_id, name, None)
        if version and peer_id != user_id:
            _send(space, user_id, peer_id, Change(version=version, cause=Change.CAUSE_ERASED))


def _export(subject: exports.Subject) -> exports.Items:
    for name, row in conversation_rows.scan(subject.state, subject.user_id):
        if row.settings.ByteSize():
            yield "conversation_settings", exports.fields_of(row.settings, **history_rows.exported_id(name))


_TIMER = Timer(
    conversation_rows.TIMER,
    lambda row: conversation_rows.decode(row).due_ms or None,
    _expire,
    lambda row_key: row_key != keys.owner_prefix(row_key) + conversation_rows.TAG,
)
_ERASURE = Pass(90, conversation_rows.TAG, _erase)
Kind(USER, conversation_rows.TAG, "history", [_TIMER], on_erase=[_ERASURE], export=_export).declare()
