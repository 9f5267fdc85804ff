"""Sessions: where each device is connected, for the lifetime of a lease.

A session is stored under its user and indexed under its lease, so that the lease's expiry finds it. A lease
also has a row for each slot in which it has sessions. A new session replaces the previous one; its epoch is
the revision that opened it. Its lease is either a client's, in cell 0, or a gateway's (`gateway_leases`).

Changes are recorded in the watch history by user and by lease, and under both leases if a session changes its
lease. A value there is a `Session` or the single byte of a `SessionEnd`; the previous value is the old
session.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator

from kvraft.api.limits import DAY_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.cell_pb2 import StateRow
from kvraft.machine import features, leases
from kvraft.machine.keys import lease_key
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import gateway_leases
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import effects, exports, keys, placement
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import command, reading
from kvraft.machine.users.core.row_kinds import USER, Kind
from kvraft.machine.users.core.rows import choose_receipts, find_device, find_user, put_user
from kvraft.machine.users.core.space import SessionEnd, UserSpace
from kvraft.machine.users.push import push_tokens
from kvraft.machine.users.queues import message_leases
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import decode_queue
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2, user_data_pb2

_NO_HELLO = user_data_pb2.ConnectDeviceCommand()


def find(state: StateReader, user_id: str, device_id: str) -> session_pb2.Session | None:
    """Returns the session of a device, if it has one."""
    row = state.get(keys.session_key(user_id, device_id))
    return None if row is None else session_pb2.Session.FromString(row)


def of_user(state: StateReader, user_id: str, after: str = "") -> Iterator[session_pb2.Session]:
    """Yields a user's sessions in device ID order, starting after `after`."""
    start, end = keys.of_user_range(user_id, b"s")
    for _, row in state.scan(keys.session_key(user_id, after) + b"\x00" if after else start, end):
        yield session_pb2.Session.FromString(row)


def of_lease(
    state: StateReader, lease_id: int, after: tuple[str, str] | None = None, first_shard: int = 0
) -> Iterator[tuple[str, str]]:
    """Like `indexed`, for a lease of either kind."""
    found = [indexed(state, index, lease_id, after, first_shard) for index in keys.SESSION_INDEXES.values()]
    return heapq.merge(*found, key=lambda device: keys.BY_LEASE.session_key(lease_id, *device))


def indexed(
    state: StateReader,
    index: keys.SessionIndex,
    lease_id: int,
    after: tuple[str, str] | None = None,
    first_shard: int = 0,
) -> Iterator[tuple[str, str]]:
    """Yields the user and device ID of each session of a lease, slot by slot, starting after `after`."""
    after_key = index.session_key(lease_id, *after) if after else b""
    first = keys.slot_of_row(after_key) if after else int.from_bytes(placement.first_slot(first_shard))
    for slot_row, _ in placement.served(state).scan(*index.slot_range(lease_id, first)):
        _, slot = keys.slot_of_lease_row(slot_row)
        start, end = index.session_range(slot, lease_id)
        for row_key, _ in state.scan(max(start, after_key + b"\x00"), end):
            _, user_id, device_id = keys.session_of_lease_row(row_key)
            yield user_id, device_id


def index_of(state: StateReader, lease_id: int, user_id: str, device_id: str) -> keys.SessionIndex:
    """Returns the index that lists a session, which shows the kind of its lease."""
    is_of_gateway = state.get(keys.BY_GATEWAY.session_key(lease_id, user_id, device_id)) is not None
    return keys.BY_GATEWAY if is_of_gateway else keys.BY_LEASE


def end_of_row(row: bytes) -> SessionEnd | None:
    """Returns the `SessionEnd` in a value of the watch history, or None if it is a `Session`."""
    return SessionEnd(row[0]) if len(row) == 1 else None


@command("open_session", reads=lambda request: reading(lease_key(request.lease_id)))
def open_session(
    space: UserSpace, request: session_pb2.OpenSessionRequest
) -> session_pb2.OpenSessionResponse | Failed:
    """Opens the session of a device, or takes it over."""
    user_id, device_id, lease_id = request.user_id, request.device_id, request.lease_id
    found = find_user(space.state, user_id)
    if found is None or find_device(found[0], device_id) is None:
        return Failed(Reason.DEVICE_NOT_FOUND, name=device_id)
    if revocations.suspension_end_ms(space.state, user_id, space.clock_ms):
        return Failed(Reason.USER_SUSPENDED, name=user_id)
    is_of_gateway = gateway_leases.expiry_of(space.state, lease_id) is not None
    if is_of_gateway or leases.get_own(space.foreign, lease_id, space.space.caller) is None:
        return Failed(Reason.LEASE_EXPIRED)
    return open_on(space, keys.BY_LEASE, request)


def open_on(
    space: UserSpace,
    index: keys.SessionIndex,
    request: session_pb2.OpenSessionRequest,
    hello: user_data_pb2.ConnectDeviceCommand = _NO_HELLO,
) -> session_pb2.OpenSessionResponse | Failed:
    """Opens the session of a registered device on a lease of the kind that `index` lists. An open session
    with the hello's `continued_epoch` moves to that lease instead."""
    user_id, device_id, lease_id = request.user_id, request.device_id, request.lease_id
    row_key = keys.session_key(user_id, device_id)
    previous = space.get(row_key)
    replaced = session_pb2.Session.FromString(previous or b"")
    replaced_epoch, replaced_lease_id = replaced.epoch, replaced.lease_id
    is_continued = previous is not None and replaced_epoch == hello.continued_epoch
    if previous is not None and not is_continued and request.mode == session_pb2.OPEN_MODE_FAIL_IF_OPEN:
        return Failed(Reason.SESSION_OPEN)
    if _has_workers(space, user_id, device_id):
        return Failed(Reason.JOBS_LEASED)

    session = session_pb2.Session(
        user_id=user_id,
        device_id=device_id,
        epoch=replaced_epoch if is_continued else space.revision,
        lease_id=lease_id,
        gateway_address=request.gateway_address,
        info=request.info,
    )
    session.open_time.FromMilliseconds(
        replaced.open_time.ToMilliseconds() if is_continued else space.clock_ms
    )
    row = session.SerializeToString(deterministic=True)
    space.put(row_key, row, previous)
    watched = [row_key]
    if replaced_lease_id != lease_id or index_of(space.state, lease_id, user_id, device_id) is not index:
        if previous is not None:
            _detach(space, replaced_lease_id, user_id, device_id)
        _attach(space, index, lease_id, user_id, device_id)
    if replaced_lease_id not in (0, lease_id):
        # Watchers of the old lease must see the session leave it.
        watched.append(keys.lease_history_key(replaced_lease_id, user_id, device_id))
    _record(space, user_id, [*watched, keys.lease_history_key(lease_id, user_id, device_id)], row, previous)
    space.touched.sessions[user_id, device_id] = None
    if space.level >= features.EPHEMERAL_RECEIPTS and (found := find_user(space.state, user_id)) is not None:
        user, user_row = found
        if (
            space.level >= features.ABSENT_DEVICES
            and (queue := OpenQueue(space, user_id, device_id)).row.absent_seq
        ):
            queue.end_absence()
            queue.close()
        if choose_receipts(user, device_id, hello):
            put_user(space, user_id, user, user_row)
    push_tokens.session_changed(space, user_id, device_id, is_unreachable=hello.is_unreachable)
    return session_pb2.OpenSessionResponse(session=session, replaced_epoch=replaced_epoch)


def _has_workers(space: UserSpace, user_id: str, device_id: str) -> bool:
    """Returns whether a session could receive a message that a worker is processing."""
    queue = keys.queue_key(user_id, device_id)
    row = space.state.get(queue) if space.level >= features.JOB_QUEUES else None
    has_leases = row is not None and decode_queue(row).lease_due_ms > 0
    return has_leases and message_leases.may_be_held(space.state, queue, space.clock_ms)


@command("set_reachability")
def set_reachability(
    space: UserSpace, request: user_data_pb2.SetReachabilityCommand
) -> user_data_pb2.SetReachabilityResponse:
    """Starts or stops the push notifications of a connected device."""
    user_id, device_id = request.user_id, request.device_id
    session = find(space.state, user_id, device_id)
    # The epoch keeps a superseded connection from changing its successor.
    if session is not None and session.epoch == request.epoch:
        push_tokens.session_changed(space, user_id, device_id, is_unreachable=request.is_unreachable)
    return user_data_pb2.SetReachabilityResponse()


@command("close_session")
def close_session(
    space: UserSpace, request: session_pb2.CloseSessionRequest
) -> session_pb2.CloseSessionResponse:
    """Closes a session if it still has this epoch."""
    session = find(space.state, request.user_id, request.device_id)
    closed = session is not None and session.epoch == request.epoch
    if closed:
        end(space, request.user_id, request.device_id, SessionEnd.CLOSED)
    return session_pb2.CloseSessionResponse(closed=closed)


@command("revoke_sessions")
def revoke_sessions(
    space: UserSpace, request: session_pb2.RevokeSessionsRequest
) -> session_pb2.RevokeSessionsResponse | Failed:
    """Logs a user out, or one device."""
    user_id, device_id = request.user_id, request.device_id
    found = find_user(space.state, user_id)
    revoked = find_device(found[0], device_id) if found is not None and device_id else None
    response = session_pb2.RevokeSessionsResponse()
    revoke_ms = revocations.now_ms(space)
    response.revoke_time.FromMilliseconds(revoke_ms)
    if device_id and (space.level >= features.REVOKED_LOGINS or request.stolen):
        has_jwts, row = revocations.has_issuers(space.state), found[0] if found else None
        response.login_unknown = has_jwts and not revocations.revoke_login(space, user_id, device_id, row)
    if found is None or (device_id and revoked is None):
        if space.level >= features.DURABLE_REVOCATION and revocations.has_issuers(space.state):
            # A token may exist for a device that is not registered yet, or not any more.
            revocations.record(space, user_id, {device_id: revoke_ms})
            return response
        if found is None:
            return Failed(Reason.USER_NOT_FOUND, name=user_id)
        return Failed(Reason.DEVICE_NOT_FOUND, name=device_id)
    user, previous = found
    revocations.record(space, user_id, {device_id: revoke_ms})
    if revoked is None:
        user.revoke_time_ms = revoke_ms
    else:
        revoked.revoke_time.CopyFrom(response.revoke_time)
    put_user(space, user_id, user, previous)
    for device in [revoked] if revoked is not None else user.devices:
        push_tokens.remove(space, user_id, device.device_id)
        response.closed_sessions += end(space, user_id, device.device_id, SessionEnd.REVOKED)
    return response


def end(space: UserSpace, user_id: str, device_id: str, reason: SessionEnd) -> bool:
    """Ends the session of a device. Returns whether it had one."""
    row_key = keys.session_key(user_id, device_id)
    previous = space.get(row_key)
    if previous is None:
        return False
    lease_id = session_pb2.Session.FromString(previous).lease_id
    space.delete(row_key, previous)
    _detach(space, lease_id, user_id, device_id)
    _update_last_seen(space, user_id, device_id)
    ended = bytes((reason,))
    _record(space, user_id, [row_key, keys.lease_history_key(lease_id, user_id, device_id)], ended, previous)
    space.touched.sessions[user_id, device_id] = reason
    push_tokens.session_changed(space, user_id, device_id)
    return True


def _record(
    space: UserSpace, user_id: str, row_keys: list[bytes], row: bytes, previous: bytes | None
) -> None:
    """Records a change for watches. Cell 0 serves them all, so that they have one order."""
    changes = cell_pb2.Effect.SessionChanges(
        rows=[StateRow(key=row_key, value=row) for row_key in row_keys],
        previous=[StateRow(value=previous)] * len(row_keys),
    )
    effects.send(space, user_id, [effects.HOME], Effect(space, "sessions", changes))


@effects.handler("sessions")
def _receive(space: UserSpace, _: object, effect: Effect) -> None:
    """Records session changes in cell 0's watch history. It writes no row."""
    for row, previous in zip(effect.body.rows, effect.body.previous, strict=True):
        space.space.record(row.key, row.value, previous.value if previous.HasField("value") else None)


def _attach(space: UserSpace, index: keys.SessionIndex, lease_id: int, user_id: str, device_id: str) -> None:
    """Adds a session to those of a lease. The slot's row lets the lease find it without scanning all
    slots."""
    row_key = index.session_key(lease_id, user_id, device_id)
    space.put(row_key, keys.NO_ROW, None)
    slot_row = index.slot_key(lease_id, keys.slot_of_row(row_key))
    if space.get(slot_row) is None:
        space.put(slot_row, keys.NO_ROW, None)


def _detach(space: UserSpace, lease_id: int, user_id: str, device_id: str) -> None:
    """Removes a session from those of its lease. The slot's row goes with its last session."""
    index = index_of(space.state, lease_id, user_id, device_id)
    row_key = index.session_key(lease_id, user_id, device_id)
    space.delete(row_key, keys.NO_ROW)
    slot = keys.slot_of_row(row_key)
    if next(space.state.scan(*index.session_range(slot, lease_id)), None) is None:
        space.delete(index.slot_key(lease_id, slot), keys.NO_ROW)


def _update_last_seen(space: UserSpace, user_id: str, device_id: str) -> None:
    """Records when a session ended: exactly for the device, and only by day for the user, which is what
    presence shows."""
    found = find_user(space.state, user_id)
    assert found is not None, f"user {user_id!r} has a session and no row"
    user, previous = found
    day_ms = space.clock_ms - space.clock_ms % DAY_MS
    device = find_device(user, device_id) if space.level >= features.DEVICE_ACTIVITY else None
    if device is not None:
        device.last_seen_time.FromMilliseconds(revocations.now_ms(space))
    if device is not None or user.last_seen_day_ms != day_ms:
        user.last_seen_day_ms = day_ms
        put_user(space, user_id, user, previous)


def _export(subject: exports.Subject) -> exports.Items:
    for session in of_user(subject.state, subject.user_id):
        yield "session", session


Kind(USER, b"s", "accounts", export=_export).declare()
