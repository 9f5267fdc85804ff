"""Commands that set and delete push tokens, and the effect of sessions on a device's feed entry."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.core import effects, exports
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.push import old_tokens, push_check, token_claims
from kvraft.machine.users.push.notifications import Notifications
from kvraft.machine.users.push.token_claims import Claim
from kvraft.machine.users.queues import push_feed, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.push_feed import ALERT, KINDS, OpenPush, registration_of, token_of
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import push_pb2


def _reads(request: push_pb2.SetPushTokenRequest) -> Callable[[StateReader], None]:
    """Reads the token's claim, which lies in the shard of its digest."""

    def read(state: StateReader) -> None:
        if (claim := token_claims.find(state, token_claims.digest(request.token))) is not None:
            state.get(token_claims.holder_slot(claim))  # fails if the holder's cell is unavailable

    return read


def _awaits(state: StateReader, request: push_pb2.SetPushTokenRequest) -> list[str | int]:
    """The response waits for the claim, and for the previous holder to lose the token, so that it gets no
    further notification."""
    row = push_feed.find(state, request.user_id, request.device_id) or row_pb2.PushRow()
    registration = registration_of(row, request.kind or ALERT)
    previous = [registration.previous_shard] if registration.HasField("previous_shard") else []
    return [token_claims.digest(request.token).hex(), *previous]


@command("set_push_token", reads=_reads, awaits=_awaits)
def set_token(
    space: UserSpace, request: push_pb2.SetPushTokenRequest
) -> push_pb2.SetPushTokenResponse | Failed:
    """Sets a token, and takes it from any other device."""
    user_id, device_id, kind = request.user_id, request.device_id, request.kind or ALERT
    if not has_device(space.state, user_id, device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=device_id)
    has_claims = space.level >= features.PUSH_OWNERSHIP
    if has_claims:
        if effects.Route(space, user_id, [token_claims.digest(request.token).hex()]).is_full():
            return Failed(Reason.OUTBOX_FULL)
        old_tokens.advance(space, user_id)
    push = OpenPush(space, user_id, device_id)
    if token_of(push.row, kind) != request.token:
        _clear(space, push, kind)
        token_of(push.row, kind).CopyFrom(request.token)
        if kind == ALERT or not push.exists:  # the outcome of a lease concerns the old token
            _reset(space, push)
    if has_claims:
        _register(space, push, kind)
    return push_pb2.SetPushTokenResponse()


def _register(space: UserSpace, push: OpenPush, kind: int) -> None:
    """Makes a device the holder of its token, and closes the row."""
    own = token_claims.of(push.row, push.user_id, push.device_id, kind)
    found = token_claims.find(space.foreign, own.token)
    if found == own and not push.row.lease_revision:
        return
    other = None if found is None or found.holder == own.holder else found
    latest = max(own.version, 0 if found is None else found.version)
    # Above the known claim even if this cell's clock is behind, so that the later registration wins.
    own.version = max(old_tokens.VERSIONS_END + space.clock_ms, latest + 1)
    registration = registration_of(push.row, kind)
    registration.Clear()
    registration.version, registration.is_renewed = own.version, bool(push.row.lease_revision)
    if other is not None:
        registration.previous_shard = token_claims.holder_shard(other)
    push.close()
    token_claims.claim(space, push.user_id, own)
    if other is not None:  # the token's shard does so too, but the caller cannot wait for that
        token_claims.release(space, push.user_id, other)


@effects.handler("release_token", early=True)
def _release(space: UserSpace, _: Sequence[int], effect: Effect) -> None:
    """Takes a token from the device that a lost claim names, unless it has registered it again since. A claim
    holds only digests, so the users of its slot are searched."""
    lost: Claim = effect.body
    for user_id in token_claims.candidates(space.state, lost):
        space.looked_at += 1
        for device_id, row in list(push_feed.of_user(space.state, user_id)):
            for kind in KINDS:
                held = token_claims.of(row, user_id, device_id, kind)
                if (held.token, held.holder) == (lost.token, lost.holder) and held.version <= lost.version:
                    lose(space, OpenPush(space, user_id, device_id), kind, is_taken_over=True)
                    return


def lose(space: UserSpace, push: OpenPush, kind: int, *, is_taken_over: bool) -> None:
    """Deletes a token that was taken over or rejected, records why, and closes the row."""
    _clear(space, push, kind)
    if space.level >= features.PUSH_OWNERSHIP:
        registration = registration_of(push.row, kind)
        registration.lose_ms, registration.is_taken_over = max(1, space.clock_ms), is_taken_over
    _close(space, push)


@command("delete_push_token")
def delete_token(
    space: UserSpace, request: push_pb2.DeletePushTokenRequest
) -> push_pb2.DeletePushTokenResponse:
    """Deletes a token, or both."""
    deleted = remove(space, request.user_id, request.device_id, [request.kind] if request.kind else KINDS)
    return push_pb2.DeletePushTokenResponse(deleted=deleted)


def remove(space: UserSpace, user_id: str, device_id: str, kinds: Sequence[int] = KINDS) -> bool:
    """Deletes a device's tokens, and with the last one its entry. Returns whether it had one of them."""
    push = OpenPush(space, user_id, device_id)
    had_token = any(token_of(push.row, kind).token for kind in kinds)
    if had_token or any(registration_of(push.row, kind).lose_ms for kind in kinds):
        for kind in kinds:
            _clear(space, push, kind)
        _close(space, push)
    return had_token


def _clear(space: UserSpace, push: OpenPush, kind: int) -> None:
    """Removes a token and its registration from an open row."""
    if registration_of(push.row, kind).version:
        token_claims.unclaim(
            space, push.user_id, token_claims.of(push.row, push.user_id, push.device_id, kind)
        )
    push.row.ClearField("token" if kind == ALERT else "voip_token")
    push.row.ClearField("registration" if kind == ALERT else "voip_registration")


def _close(space: UserSpace, push: OpenPush) -> None:
    """Writes a row from which a token was removed. Without any token, the device leaves the feed, and the row
    stays only to record why it lost one."""
    if push_feed.has_token(push.row):
        push.close()
        return
    push.row.is_unreachable = False
    push.row.ClearField("notifications")
    if any(registration_of(push.row, kind).lose_ms for kind in KINDS):
        push.remove_entry()
        push.close()
    else:
        push.delete()
    if push.exists:
        queue = OpenQueue(space, push.user_id, push.device_id)
        queue.row.push = push_feed.NO_TOKEN
        queue.close()


def session_changed(space: UserSpace, user_id: str, device_id: str, *, is_unreachable: bool = False) -> None:
    """Updates the entry of a device whose session has been opened or ended, or has changed its reachability.
    A device that stays unreachable keeps its entry, so that no message is announced twice."""
    if space.get(push_feed.token_key(user_id, device_id)) is None:
        return
    if not (push := OpenPush(space, user_id, device_id)).exists:
        return
    has_changed, push.row.is_unreachable = push.row.is_unreachable != is_unreachable, is_unreachable
    was_reachable = queues.find(space.state, user_id, device_id).push == push_feed.ONLINE
    if was_reachable != push_feed.is_reachable(space.state, user_id, device_id, push.row):
        _reset(space, push)
    elif has_changed:
        push.close()


def _reset(space: UserSpace, push: OpenPush) -> None:
    """Treats every queued message as not yet notified, and closes the row."""
    queue = OpenQueue(space, push.user_id, push.device_id)
    push.remove_entry()
    push.row.notified_seq = push.row.notified_revision = 0
    next_ms = 0
    if push.row.HasField("notifications"):
        (notifications := Notifications(space, push)).restart()
        next_ms = notifications.next_ms()
    if push_feed.is_reachable(space.state, push.user_id, push.device_id, push.row):
        queue.row.push = push_feed.ONLINE
    elif queue.row.live:
        queue.row.push = push_feed.PENDING
        push.make_ready()
    else:
        queue.row.push = push_feed.IDLE
        push.wake_at(next_ms)
    push.close()
    queue.close()


def _return_entry(space: UserSpace, row_key: bytes) -> None:
    """Handles the timer of a leased or delayed entry, or of an IDLE device's next notification."""
    push = OpenPush(space, *push_feed.ids_of(row_key))
    is_new = not push.row.create_ms
    # The timer that fired is gone, and must not be deleted again.
    push.row.return_ms = 0
    push.make_ready()
    push.close()
    if is_new:
        queue = OpenQueue(space, push.user_id, push.device_id)
        queue.row.push = push_feed.PENDING
        queue.close()


def _ready_key(row_key: bytes, row: bytes) -> bytes | None:
    """Returns a row's key in the feed's index, with which a move rebuilds that."""
    ready_ms = row_pb2.PushRow.FromString(row).ready_ms
    return push_feed.ready_key(ready_ms, *push_feed.ids_of(row_key)) if ready_ms else None


def _export(subject: exports.Subject) -> exports.Items:
    for device_id, row in push_feed.of_user(subject.state, subject.user_id):
        if row.HasField("token"):
            yield "push_token", exports.fields_of(row.token, device_id=device_id)
        if row.HasField("voip_token"):
            yield "voip_token", exports.fields_of(row.voip_token, device_id=device_id)


_TIMER = Timer(push_feed.TIMER, lambda row: row_pb2.PushRow.FromString(row).return_ms or None, _return_entry)
Kind(
    USER,
    push_feed.TAG,
    "push",
    [_TIMER],
    index_key=_ready_key,
    on_move=old_tokens.note_arrival,
    check=push_check.check_token,
    export=_export,
).declare()
