"""Devices. The first one or an import creates the user, and the last one stays until the user is erased."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence

from kvraft.api.limits import DEVICES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import directory, gateway_leases, idle_devices, prekeys, sessions
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import effects, erasing, exports, fingerprints, keys, user_incarnations
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.row_kinds import USER, Kind, Pass
from kvraft.machine.users.core.rows import choose_receipts, find_device, find_user, has_device, put_user
from kvraft.machine.users.core.space import SessionEnd, UserSpace
from kvraft.machine.users.push import push_tokens
from kvraft.machine.users.queues import outcomes, queue_quotas, queue_removals, queues
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2, user_data_pb2

EARLIER_LOGINS_MAX = 4 * DEVICES_MAX


@command("register_device")
def register(
    space: UserSpace, request: session_pb2.RegisterDeviceRequest
) -> session_pb2.RegisterDeviceResponse | Failed:
    """Registers a device, or changes the label of an existing one."""
    login_ms = request.login_time.ToMilliseconds() if space.level >= features.REVOKED_LOGINS else 0
    is_checked = login_ms > 0 and not has_device(space.state, request.user_id, request.device_id)
    if is_checked and revocations.is_removed_since(space.state, request.user_id, request.device_id, login_ms):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    found = find_user(space.state, request.user_id)
    if found is None and erasing.hides(space.state, keys.user_key(request.user_id)):
        return Failed(Reason.ERASURE_IN_PROGRESS, name=request.user_id)
    if found is None and user_incarnations.is_held(space, request.user_id):
        return Failed(Reason.SHARD_MOVING)  # the router retries until the ID is free
    user, previous = (_new_user(space, request.user_id), None) if found is None else found
    device = find_device(user, request.device_id)
    created = device is None
    if device is None:
        if len(user.devices) == DEVICES_MAX:
            return Failed(Reason.TOO_MANY_DEVICES)
        if queue_removals.is_abandoned(space.state, request.user_id, request.device_id):
            return Failed(Reason.ERASURE_IN_PROGRESS, name=request.user_id)
        device = user.devices.add(device_id=request.device_id, create_revision=space.revision)
        device.create_time.FromMilliseconds(space.clock_ms)
        user.device_set_revision = space.revision
    is_new_login = login_ms > revocations.UNKNOWN_LOGIN_MS and login_ms != device.login_time.ToMilliseconds()
    if is_new_login:
        _note_login(user, device, login_ms, is_renamed=not created and device.label != request.label)
    if created or is_new_login or device.label != request.label:
        device.label = request.label
        put_user(space, request.user_id, user, previous)
    return session_pb2.RegisterDeviceResponse(
        device=device, created=created, device_set_revision=user.device_set_revision
    )


def _note_login(
    user: row_pb2.UserRow, device: session_pb2.Device, login_ms: int, *, is_renamed: bool
) -> None:
    """Gives a device the login of a request, unless that is another device's, which renames this one. The
    login that is left over is kept for the device's revocation, because the caller is not known for certain.

    A repeated rename looks like the device's own request with a shared login, so it counts as that."""
    given = session_pb2.Device(device_id=device.device_id)
    given.login_time.FromMilliseconds(login_ms)
    is_held = any(each.login_time == given.login_time for each in user.devices)
    if is_held and is_renamed:
        earlier = given
    else:
        earlier = session_pb2.Device(device_id=device.device_id, login_time=device.login_time)
        device.login_time.CopyFrom(given.login_time)
    if earlier.login_time.ToMilliseconds() and earlier not in user.earlier_logins:
        user.earlier_logins.append(earlier)
        del user.earlier_logins[:-EARLIER_LOGINS_MAX]


def _new_user(space: UserSpace, user_id: str) -> row_pb2.UserRow:
    """Returns the row of a new user, which the caller writes."""
    user_incarnations.begin(space, user_id)
    revocations.record_registration(space, user_id)
    create_ms = space.clock_ms if fingerprints.is_enabled(space) else 0
    return row_pb2.UserRow(create_ms=create_ms, device_set_revision=space.revision)


def import_user(space: UserSpace, user_id: str) -> bool:
    """Creates a user without devices, if necessary. Returns False for an ID that was erased, because imported
    data may be that of its earlier owner."""
    if revocations.was_erased(space.state, user_id):
        return False
    if space.get(keys.user_key(user_id)) is None:
        put_user(space, user_id, _new_user(space, user_id), None)
    return True


@effects.handler("imported_user")
def _import_users(space: UserSpace, user_ids: Sequence[str], _: effects.Effect) -> Iterator[int]:
    for user_id in user_ids:
        import_user(space, user_id)
        yield 1


def _needs_room(state: StateReader, request: user_data_pb2.ConnectDeviceCommand) -> bool:
    """Returns whether a connecting device is new, and may replace another because its user is at the
    limit."""
    found = find_user(state, request.user_id) if request.may_replace and request.may_register else None
    return found is not None and (
        len(found[0].devices) == DEVICES_MAX and find_device(found[0], request.device_id) is None
    )


@command(
    "connect_device",
    work=lambda state, request: queues.MESSAGES_MAX if _needs_room(state, request) else PLAIN_WORK,
)
def connect(
    space: UserSpace, request: user_data_pb2.ConnectDeviceCommand
) -> user_data_pb2.ConnectDeviceResult | Failed | Steps:
    """Opens a session on a gateway lease. Creates the device and the lease if necessary."""
    user_id = request.user_id
    if revocations.suspension_end_ms(space.state, user_id, space.clock_ms):
        return Failed(Reason.USER_SUSPENDED, name=user_id)
    is_checked = request.unless_removed_since_ms and not has_device(space.state, user_id, request.device_id)
    if is_checked and revocations.is_removed(space.state, request):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    # A reconnecting device must not displace a session that was opened after its own.
    if request.HasField("previous_epoch"):
        current = sessions.find(space.state, user_id, request.device_id)
        if current is not None and current.epoch != request.previous_epoch:
            return Failed(Reason.SESSION_OPEN)
    if request.may_register and queue_removals.is_abandoned(space.state, user_id, request.device_id):
        return Failed(Reason.ERASURE_IN_PROGRESS, name=user_id)  # before it replaces another device
    if _needs_room(space.state, request) and (idle := idle_devices.choose(space, user_id)) is not None:
        return _replace(space, idle, request)
    return _connect(space, request)


def _replace(
    space: UserSpace, idle: session_pb2.Device, request: user_data_pb2.ConnectDeviceCommand
) -> Steps:
    """Removes an idle device and connects the new one. The idle device is not logged out: if it returns, it
    registers again."""
    yield from _remove(space, request.user_id, idle, is_logout=False)
    return _connect(space, request)


def _connect(
    space: UserSpace, request: user_data_pb2.ConnectDeviceCommand
) -> user_data_pb2.ConnectDeviceResult | Failed:
    """Registers the device if necessary, opens its session, and gives the gateway's lease a full TTL."""
    user_id, device_id = request.user_id, request.device_id
    if not has_device(space.state, user_id, device_id):
        if not request.may_register:
            return Failed(Reason.DEVICE_NOT_FOUND, name=device_id)
        device = session_pb2.RegisterDeviceRequest(user_id=user_id, device_id=device_id, label=request.label)
        if isinstance(registered := register(space, device), Failed):
            return registered
    session = session_pb2.OpenSessionRequest(
        user_id=user_id,
        device_id=device_id,
        lease_id=request.lease_id,
        gateway_address=request.gateway_address,
        mode=session_pb2.OPEN_MODE_TAKE_OVER if request.take_over else session_pb2.OPEN_MODE_FAIL_IF_OPEN,
        info=request.info,
    )
    opened = sessions.open_on(space, keys.BY_GATEWAY, session, request)
    if isinstance(opened, Failed):
        return opened
    gateway_leases.grant(space, request.lease_id)
    if request.login_time_ms and (found := find_user(space.state, user_id)) is not None:
        stored = find_device(found[0], device_id)
        if stored is not None and stored.login_time.ToMilliseconds() != request.login_time_ms:
            if space.level >= features.REVOKED_LOGINS:
                _note_login(found[0], stored, request.login_time_ms, is_renamed=False)
            else:
                stored.login_time.FromMilliseconds(request.login_time_ms)
            put_user(space, user_id, *found)
    return user_data_pb2.ConnectDeviceResult(session=opened.session)


@command(
    "remove_device",
    work=queues.MESSAGES_MAX,
    awaits=lambda state, request: directory.awaited(state, request.user_id),
)
def remove(space: UserSpace, request: session_pb2.RemoveDeviceRequest) -> Steps:
    """Removes a device and all its data, and revokes its tokens."""
    user_id, device_id = request.user_id, request.device_id
    found = find_user(space.state, user_id)
    device = None if found is None else find_device(found[0], device_id)
    if found is None or device is None:
        return Failed(Reason.DEVICE_NOT_FOUND, name=device_id)
    user = found[0]
    if len(user.devices) == 1:
        return Failed(Reason.LAST_DEVICE)
    is_logout = space.level >= features.REMOVAL_REVOKES and revocations.has_issuers(space.state)
    purged = yield from _remove(space, user_id, device, is_logout=is_logout)
    response = session_pb2.RemoveDeviceResponse(purged_messages=purged, device_set_revision=space.revision)
    if is_logout and space.level >= features.REMOVED_DEVICES and not request.may_return:
        revocations.record_removal(space, user_id, device)
        if space.level >= features.REVOKED_LOGINS:
            spared_ms = request.login_time.ToMilliseconds()
            response.login_unknown = not revocations.revoke_login(space, user_id, device_id, user, spared_ms)
    return response


def _remove(
    space: UserSpace, user_id: str, device: session_pb2.Device, *, is_logout: bool
) -> Generator[int, None, int]:
    """Removes a device with its session, push tokens, queue, outcomes and prekeys, in steps. Returns the
    number of messages that were queued."""
    device_id = device.device_id
    log_work = outcomes.removal_work(space.state, (user_id, device_id))
    is_listed = space.level >= features.DEVICE_DIRECTORY and prekeys.exist(space.state, user_id, device_id)
    directory_work = directory.work_ahead(space.state, user_id) if is_listed else 0
    yield queues.work_of(queues.find(space.state, user_id, device_id)) + log_work + directory_work
    push_tokens.remove(space, user_id, device_id)
    sessions.end(space, user_id, device_id, SessionEnd.REMOVED)
    if queue_quotas.has_large_backlog(queues.find(space.state, user_id, device_id)):
        purged = queue_removals.abandon(space, user_id, device_id)
    else:
        purged = yield from queues.remove(space, user_id, device_id)
    yield from outcomes.remove(space, (user_id, device_id))
    prekeys.remove(space, user_id, device_id)
    # A revocation from before `DURABLE_REVOCATION` exists only in the user's row.
    revoke_ms = revocations.now_ms(space) if is_logout else device.revoke_time.ToMilliseconds()
    revocations.record(space, user_id, {device_id: revoke_ms})
    _unregister(space, user_id, device_id)
    if is_listed:
        yield from directory.keys_changed(space, user_id)
    return purged


def _unregister(space: UserSpace, user_id: str, device_id: str) -> None:
    # Read again, because ending the session has rewritten the row.
    found = find_user(space.state, user_id)
    assert found is not None, f"user {user_id!r} vanished during the removal of a device"
    user, previous = found
    left = [device for device in user.devices if device.device_id != device_id]
    del user.devices[:]
    user.devices.extend(left)
    for earlier in [each for each in user.earlier_logins if each.device_id == device_id]:
        user.earlier_logins.remove(earlier)
    choose_receipts(user, device_id, user_data_pb2.ConnectDeviceCommand(), is_removed=True)
    user.device_set_revision = space.revision
    put_user(space, user_id, user, previous)


def _export(subject: exports.Subject) -> exports.Items:
    """Yields the prekeys and then the queue of each device."""
    state, user_id, user, _ = subject
    for device_id in (device.device_id for device in user.devices):
        if (row := prekeys.find(state, user_id, device_id)) is not None:
            yield "prekeys", exports.fields_of(row, device_id=device_id)
        for algorithm, each in prekeys.one_time(state, user_id, device_id):
            yield "one_time_prekey", exports.fields_of(each, device_id=device_id, algorithm=algorithm)
        for algorithm, each in prekeys.last_resort(state, user_id, device_id):
            yield "last_resort_prekey", exports.fields_of(each, device_id=device_id, algorithm=algorithm)
        yield from queues.export(state, user_id, device_id)


Kind(USER, b"p", "accounts", export=_export).declare()
Kind(USER, b"q", "queues", on_erase=[Pass(10, b"q", queues.remove_row)], export=_export).declare()
