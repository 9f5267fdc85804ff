"""Revocation records: the issue time up to which a user's JWTs are refused, and the user's suspension.

A record is stored apart from the user's rows, so it survives device removal and erasure. It holds digests
instead of IDs and is deleted once every token that it covers has expired and no suspension is left. Below the
feature level `DURABLE_REVOCATION`, revocation times exist only in the user's row.

New tokens can be refreshed from a revoked login, so a cluster with an issuer keeps the record for
`LOGIN_RETENTION_MS`.

Revocations and suspensions are in calendar time. A revocation cannot be later than the write of its record,
so a later time comes from a fast clock, and the time of the write replaces it.

Because every cell has a copy, the record also holds the time of the user's last erasure, which separates
their messages from those of the next owner of the ID.

It also lists the removed devices, and the logins of those that were logged out or removed.

A record that outlives its tokens leaves the index by write time, so that nothing rewrites or resends it:

    1c 04 <keep until> <digest 16>      such records, whose `write_time_ms` is 0
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from hashlib import blake2b
from itertools import islice
from operator import attrgetter

from kvraft.api import binary
from kvraft.api.limits import AHEAD_MS_MAX
from kvraft.internal.v1 import row_pb2
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.machine import features
from kvraft.machine.caller import END_USER, Caller
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import calendar_time, effects, keys, user_incarnations
from kvraft.machine.users.core.calendar_time import RETENTION_MS, STEP_MS
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1.session_pb2 import Device
from kvraft.v1.user_data_pb2 import ConnectDeviceCommand

ERASURE_RETENTION_MS = 2 * AHEAD_MS_MAX
"""The longest time for which a message can be scheduled and then queued."""
LOGIN_RETENTION_MS = ERASURE_RETENTION_MS
"""How long a revocation keeps out the tokens that are refreshed from an earlier login."""
UNKNOWN_LOGIN_MS = 1
"""Stands for the login time of a device that has been registered, if its token has none."""
DEVICES_MAX = 100
"""Per record. Beyond it, the oldest revocation of a device or login is widened to the whole user, and the
oldest removal is forgotten."""
SWEEP_RECORDS_MAX = 500
"""Deleted by one command."""
KEPT_INDEX = b"\x1c\x04"

_U64 = struct.Struct(">Q")
_DIGEST_BYTES = 16
_KEYS: dict[str, bytes] = {}
"""A cache. Every write of an end user looks up a record."""


def digest(user_id: str, device_id: str = "") -> bytes:
    """Returns the digest under which a user or device is recorded."""
    return _hash(user_id, device_id) if device_id else _key(user_id)[-_DIGEST_BYTES:]


def _hash(user_id: str, device_id: str) -> bytes:
    return blake2b(f"{user_id}\0{device_id}".encode(), digest_size=_DIGEST_BYTES).digest()


def _key(user_id: str) -> bytes:
    return _KEYS.get(user_id) or binary.cached(_KEYS, user_id, keys.REVOCATION + _hash(user_id, ""))


def rights_changed(state: StateReader, caller: Caller) -> bool:
    """Returns whether a caller's permissions changed after a node, possibly lagging, admitted the command."""
    name, _, rights_revision = caller
    if name.startswith(END_USER):
        if revision_of(state, name[len(END_USER) :]) > rights_revision:
            return True
        name = END_USER  # one row covers all end users
    row = state.get(keys.rights_change_key(name))
    return row is not None and binary.number_at(row, 0) > rights_revision


def find(state: StateReader, user_id: str) -> row_pb2.RevocationRow:
    """Returns a user's record, which is empty if there is none."""
    return row_pb2.RevocationRow.FromString(state.get(_key(user_id)) or b"")


def revision_of(state: StateReader, user_id: str) -> int:
    """Returns the revision of a user's record, or 0. Most users have none, which saves decoding it."""
    row = state.get(_key(user_id))
    return 0 if row is None else row_pb2.RevocationRow.FromString(row).revision


def suspension_end_ms(state: StateReader, user_id: str, clock_ms: int) -> int:
    """Returns when a user's suspension ends, or 0 if they are not suspended."""
    row = state.get(_key(user_id))
    end_ms = 0 if row is None else row_pb2.RevocationRow.FromString(row).suspension_end_ms
    return end_ms if end_ms and end_ms > calendar_time.at(state, clock_ms) else 0


def suspend(space: UserSpace, user_id: str, end_ms: int) -> None:
    """Sets the end of a user's suspension; 0 ends it now."""
    old = find(space.state, user_id)
    given = row_pb2.RevocationRow(revision=space.revision, suspension_end_ms=end_ms, keep_until_ms=end_ms)
    # The later change wins a merge, even within one millisecond.
    given.suspension_change_ms = max(now_ms(space), old.suspension_change_ms + 1)
    _store(space, digest(user_id), _merged(space, old, given))


def record_erasure(space: UserSpace, user_id: str) -> None:
    """Records that a user is erased."""
    if space.level >= features.MESSAGE_LIFETIME:
        given = row_pb2.RevocationRow(
            revision=space.revision, keep_until_ms=space.clock_ms + ERASURE_RETENTION_MS
        )
        given.erase_time_ms, given.erase_revision = space.clock_ms, space.revision
        if user_incarnations.allows_for_skew(space):
            given.erased_through_ms = space.clock_ms + user_incarnations.SKEW_MS
        _store(space, digest(user_id), _merged(space, find(space.state, user_id), given))


def record_removal(space: UserSpace, user_id: str, device: Device) -> None:
    """Records that a device was removed, as opposed to replaced."""
    given = row_pb2.RevocationRow(keep_until_ms=now_ms(space) + LOGIN_RETENTION_MS)
    given.removals.add(
        digest=digest(user_id, device.device_id),
        time_ms=now_ms(space),
        create_ms=device.create_time.ToMilliseconds(),
        login_ms=device.login_time.ToMilliseconds(),
    )
    _store(space, digest(user_id), _merged(space, find(space.state, user_id), given))


def is_removed(state: StateReader, hello: ConnectDeviceCommand) -> bool:
    """Returns whether a removal or an erasure prevents the registration of a device."""
    since_ms, stored = hello.unless_removed_since_ms, corrected(state, find(state, hello.user_id))
    if since_ms == UNKNOWN_LOGIN_MS and hello.registration_id <= stored.erase_time_ms:
        return True
    wanted = digest(hello.user_id, hello.device_id)
    return any(
        each.digest == wanted and 0 < since_ms <= each.time_ms and hello.registration_id <= each.create_ms
        for each in stored.removals
    )


def is_removed_since(state: StateReader, user_id: str, device_id: str, login_ms: int) -> bool:
    """Returns whether a device was removed at or after a login. An erasure frees the IDs of the devices
    before it."""
    wanted, stored = digest(user_id, device_id), corrected(state, find(state, user_id))
    return any(
        each.digest == wanted and login_ms <= each.time_ms and each.create_ms >= stored.erase_time_ms
        for each in stored.removals
    )


def revoke_login(
    space: UserSpace, user_id: str, device_id: str, user: row_pb2.UserRow | None, spared_ms: int = 0
) -> bool:
    """Revokes the logins of a registered or removed device, except that at `spared_ms`, and returns
    whether there was one. The device may have other tokens, so the user's tokens must also be refreshed."""
    old, wanted = find(space.state, user_id), digest(user_id, device_id)
    logins_ms = [each.login_ms for each in old.removals if each.digest == wanted]
    if user is not None and (device := find_device(user, device_id)) is not None:
        held = [each.login_time for each in user.devices]
        earlier = [each.login_time for each in user.earlier_logins if each.device_id == device_id]
        logins = [device.login_time, *(each for each in earlier if each not in held)]
        logins_ms = [each.ToMilliseconds() for each in logins]
    given = row_pb2.RevocationRow(revision=space.revision, refresh_time_ms=now_ms(space))
    given.keep_until_ms = now_ms(space) + LOGIN_RETENTION_MS
    given.stolen_logins_ms.extend([each for each in logins_ms if each not in (0, spared_ms)])
    _store(space, digest(user_id), _merged(space, old, given))
    return any(logins_ms)


def record_registration(space: UserSpace, user_id: str) -> None:
    """Records that a new user has the ID of an erased one, if that is so."""
    if (old := find(space.state, user_id)).erase_time_ms:
        given = row_pb2.RevocationRow(reuse_time_ms=space.clock_ms)
        _store(space, digest(user_id), _merged(space, old, given))


def is_erased_since(state: StateReader, user_id: str, accept_ms: int, revision: int) -> bool:
    """Returns whether a user was erased after a message was accepted, perhaps by a cell whose clock is
    ahead."""
    row = state.get(_key(user_id))
    if row is None:
        return False
    stored = row_pb2.RevocationRow.FromString(row)
    return accept_ms < stored.erased_through_ms or (accept_ms, revision) < _erasure(stored)


def is_erased_member(state: StateReader, user_id: str, join_revision: int) -> bool:
    """Returns whether a group lists a member only because their erasure has yet to reach it. Neither the
    hidden user nor `erased_through_ms` exists below feature level 9."""
    if (row := state.get(_key(user_id))) is None:
        return False
    stored = row_pb2.RevocationRow.FromString(row)
    if stored.erased_through_ms and join_revision < stored.erase_revision:
        return True
    return state.get(keys.erasing_key(keys.user_key(user_id))) is not None


def was_erased(state: StateReader, user_id: str) -> bool:
    """Returns whether an ID has been erased, even if it has a new owner."""
    return is_erased_since(state, user_id, 0, 0)


def _erasure(stored: row_pb2.RevocationRow) -> tuple[int, int]:
    return stored.erase_time_ms, stored.erase_revision


def now_ms(space: UserSpace) -> int:
    """Returns the time of a revocation by this command."""
    return calendar_time.latest_at(space.state, space.clock_ms)


def cutoff(state: StateReader, user_id: str, device_id: str, calendar_ms: int = 0) -> tuple[int, int]:
    """Returns the issue time (ms) up to which tokens are revoked, and the revision of the user's record.
    Given the calendar time, it corrects what fast clocks have written."""
    stored = find(state, user_id)
    if calendar_ms and stored.revision:
        stored = corrected(state, stored)
        if stored.write_time_ms:  # the user's row has no later revocation than the record
            calendar_ms = calendar_time.read(state).of_past(stored.write_time_ms)
    times_ms = [stored.user_time_ms]
    if stored.devices:
        wanted = digest(user_id, device_id)
        times_ms += (each.time_ms for each in stored.devices if each.digest == wanted)
    if (found := find_user(state, user_id)) is not None:
        row_times_ms = [found[0].revoke_time_ms]
        if (device := find_device(found[0], device_id)) is not None and device.HasField("revoke_time"):
            row_times_ms.append(device.revoke_time.ToMilliseconds())
        times_ms += [each for each in row_times_ms if not calendar_ms or each <= calendar_ms + STEP_MS]
    return max(times_ms), stored.revision


def corrected(state: StateReader, stored: row_pb2.RevocationRow) -> row_pb2.RevocationRow:
    """Returns a stored record without the times of a fast clock."""
    if not stored.write_time_ms:  # `sweep` has corrected it
        return stored
    calendar = calendar_time.read(state)
    written_ms = max(0, calendar.of_past(stored.write_time_ms))
    # A record from before the clocks went wrong only seems to be later than its write.
    return _limited(stored, max(written_ms + STEP_MS, calendar.of_past(calendar.step_ms)), written_ms)


def _limited(row: row_pb2.RevocationRow, limit_ms: int, time_ms: int) -> row_pb2.RevocationRow:
    """Returns a record in which `time_ms` replaces the revocation times after `limit_ms`."""
    times_ms = [each.time_ms for each in row.devices] + [each.time_ms for each in row.removals]
    if max(row.user_time_ms, row.refresh_time_ms, *times_ms) <= limit_ms:
        return row
    limited = row_pb2.RevocationRow()
    limited.CopyFrom(row)
    if limited.user_time_ms > limit_ms:
        limited.user_time_ms = time_ms
    if limited.refresh_time_ms > limit_ms:
        limited.refresh_time_ms = time_ms
    for devices in (limited.devices, limited.removals):
        for device in devices:
            if device.time_ms > limit_ms:
                device.time_ms = time_ms
    return limited


def _oldest_ms(state: StateReader, clock_ms: int) -> int:
    """Returns the time up to which revocations cover only expired tokens."""
    calendar = calendar_time.read(state)
    return 0 if calendar.is_unsettled(clock_ms) else max(0, clock_ms - calendar.lead_ms - RETENTION_MS)


def changed_since(state: StateReader, clock_ms: int) -> Iterator[bytes]:
    """Yields the digests of the users whose record was written at or after `clock_ms`."""
    for row_key, _ in state.scan(_index_key(clock_ms), prefix_end(keys.REVOCATION_INDEX)):
        yield row_key[-_DIGEST_BYTES:]


def last_change(state: StateReader) -> bytes:
    """Returns a value that changes when a record is written."""
    newest_first = state.scan(keys.REVOCATION_INDEX, prefix_end(keys.REVOCATION_INDEX), reverse=True)
    return next(newest_first, (b"", b""))[0]


def has_issuers(state: StateReader) -> bool:
    """Returns whether the cluster trusts any JWT issuer."""
    row = row_pb2.AuthRow.FromString(state.get(keys.AUTH) or b"")
    return row.has_issuers if row.HasField("has_issuers") else has_issuer_row(state)


def has_issuer_row(state: StateReader) -> bool:
    """Like `has_issuers`, but reads an issuer's row, which may hold 1 MiB of keys."""
    return next(state.scan(*keys.ISSUERS), None) is not None


def reissue_time_ms(revoke_ms: int) -> int:
    """Returns the time from which a new token is valid even if its `iat` is truncated to whole seconds."""
    return (revoke_ms // 1_000 + 1) * 1_000


def record(space: UserSpace, user_id: str, times_ms: Mapping[str, int]) -> None:
    """Records revocation times by device ID; the empty ID stands for the whole user.

    Does nothing in a cluster where auth was never configured."""
    if space.level < features.DURABLE_REVOCATION or (auth := space.get(keys.AUTH)) is None:
        return
    if max(times_ms.values()) <= _oldest_ms(space.state, space.clock_ms):
        return
    given = row_pb2.RevocationRow(revision=space.revision, user_time_ms=times_ms.get("", 0))
    checks_logins = space.level >= features.REVOKED_LOGINS and has_issuers(space.state)
    if checks_logins or row_pb2.AuthRow.FromString(auth).checks_login_time:
        given.keep_until_ms = now_ms(space) + LOGIN_RETENTION_MS
    for device_id, time_ms in times_ms.items():
        if device_id:
            given.devices.add(digest=digest(user_id, device_id), time_ms=time_ms)
    stored = _store(space, digest(user_id), _merged(space, find(space.state, user_id), given))
    if space.level < features.DIRECT_REVOCATION:
        rows = RowsCommand(rows=[{"key": digest(user_id), "value": stored}])
        effects.send(space, user_id, [effects.HOME], Effect(space, "revocations", rows))


@effects.handler("revocations")
def _receive(space: UserSpace, _: object, effect: Effect) -> None:
    for row in effect.body.rows if effect.is_delayed else ():  # otherwise this cell has just stored them
        merge(space, row.key, row_pb2.RevocationRow.FromString(row.value))


def merge(space: UserSpace, user: bytes, given: row_pb2.RevocationRow) -> None:
    """Merges another cell's record of the user with this digest."""
    old = row_pb2.RevocationRow.FromString(space.get(keys.REVOCATION + user) or b"")
    new = _merged(space, old, given)
    last_ms = max(new.user_time_ms, new.keep_until_ms, *(each.time_ms for each in new.devices))
    is_current = max(last_ms, new.suspension_change_ms) > _oldest_ms(space.state, space.clock_ms)
    old.write_time_ms = new.write_time_ms
    # A known or expired record writes nothing, which ends the exchange between cells.
    if is_current and new != old:
        space.advance_to(new.revision)
        _store(space, user, new)


def _merged(
    space: UserSpace, old: row_pb2.RevocationRow, given: row_pb2.RevocationRow
) -> row_pb2.RevocationRow:
    """Returns the union of two records. Each time takes the later value, so cells converge in whatever order
    they merge."""
    if space.level >= features.CALENDAR_TIME:
        calendar_ms = now_ms(space)
        limited = _limited(given, calendar_ms + STEP_MS, calendar_ms)
        if limited is not given:
            calendar_time.note_future_revocation(space.state)
        old, given = corrected(space.state, old), limited
    oldest_ms, user_ms = _oldest_ms(space.state, space.clock_ms), max(old.user_time_ms, given.user_time_ms)
    if space.level >= features.LOGIN_TIME and (old.keep_until_ms or given.keep_until_ms):
        oldest_ms = max(0, oldest_ms - LOGIN_RETENTION_MS)
    logins_ms = sorted({*old.stolen_logins_ms, *given.stolen_logins_ms})
    if space.level >= features.REVOKED_LOGINS and len(logins_ms) > DEVICES_MAX:
        user_ms = max(user_ms, logins_ms[-DEVICES_MAX - 1])
    merged: dict[bytes, int] = {}
    for each in (*old.devices, *given.devices):
        merged[each.digest] = max(each.time_ms, merged.get(each.digest, 0))
    devices = sorted((time_ms, name) for name, time_ms in merged.items() if time_ms > max(user_ms, oldest_ms))
    if len(devices) > DEVICES_MAX:
        # Widening to the whole user bounds the record, and lets no revoked token through.
        user_ms = devices[-DEVICES_MAX - 1][0]
    revision = max(old.revision, given.revision)
    new = row_pb2.RevocationRow(revision=revision, write_time_ms=space.clock_ms, user_time_ms=user_ms)
    latest = given if given.suspension_change_ms > old.suspension_change_ms else old
    new.suspension_end_ms, new.suspension_change_ms = latest.suspension_end_ms, latest.suspension_change_ms
    new.keep_until_ms = max(old.keep_until_ms, given.keep_until_ms)
    new.reuse_time_ms = max(old.reuse_time_ms, given.reuse_time_ms)
    new.erased_through_ms = max(old.erased_through_ms, given.erased_through_ms)
    new.erase_time_ms, new.erase_revision = max(_erasure(old), _erasure(given))
    for time_ms, name in devices[-DEVICES_MAX:]:
        new.devices.add(digest=name, time_ms=time_ms)
    new.refresh_time_ms = max(old.refresh_time_ms, given.refresh_time_ms)
    new.stolen_logins_ms.extend(logins_ms[-DEVICES_MAX:])
    removals = sorted((*old.removals, *given.removals), key=attrgetter("time_ms", "create_ms", "digest"))
    last = {each.digest: each for each in removals}
    new.removals.extend([each for each in removals if last[each.digest] is each][-DEVICES_MAX:])
    space.looked_at += len(devices) + len(removals)
    return new


def _store(space: UserSpace, user: bytes, new: row_pb2.RevocationRow) -> bytes:
    """Writes a record, and has the node send it to the other cells and recheck the tokens in use."""
    space.touched.cells = space.touched.revocations = True
    return _write(space, user, new)


def _write(space: UserSpace, user: bytes, new: row_pb2.RevocationRow) -> bytes:
    """Writes a record and moves its index row, without notifying the node."""
    previous, row = space.get(keys.REVOCATION + user), new.SerializeToString(deterministic=True)
    if previous is not None:
        space.delete(_index_key_of(row_pb2.RevocationRow.FromString(previous), user), keys.NO_ROW)
    space.put(_index_key_of(new, user), keys.NO_ROW, None)
    space.put(keys.REVOCATION + user, row, previous)
    return row


def after_restore(space: UserSpace) -> None:
    """Revokes every token issued so far: restored state may lack the latest revocations."""
    space.touched.revocations = True
    space.put(keys.RESTORE_TIME, _U64.pack(space.clock_ms), space.get(keys.RESTORE_TIME))
    calendar_time.after_restore(space.state)


def has_expired(state: StateReader, clock_ms: int) -> bool:
    """Returns whether `sweep` has anything to delete."""
    return next(_expired(state, clock_ms), None) is not None


def sweep(space: UserSpace) -> None:
    """Deletes a bounded number of records whose tokens have all expired, or keeps them until their time."""
    for index_key, row in list(islice(_expired(space.state, space.clock_ms), SWEEP_RECORDS_MAX)):
        user = index_key[-_DIGEST_BYTES:]
        stored = space.get(keys.REVOCATION + user)
        if (kept := row_pb2.RevocationRow.FromString(stored or b"")).keep_until_ms > now_ms(space):
            if space.level >= features.CALENDAR_TIME:
                kept = corrected(space.state, kept)
            kept.write_time_ms = 0
            _write(space, user, kept)
            continue
        space.delete(index_key, row)
        if stored is not None:
            space.delete(keys.REVOCATION + user, stored)


def _expired(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the index rows of the records that cover only expired tokens. After a clock step there are none,
    until the tokens from before it have expired."""
    if oldest_ms := _oldest_ms(state, clock_ms):
        yield from state.scan(keys.REVOCATION_INDEX, _index_key(max(0, clock_ms - RETENTION_MS)))
        yield from state.scan(KEPT_INDEX, KEPT_INDEX + _U64.pack(oldest_ms))


def _index_key_of(stored: row_pb2.RevocationRow, user: bytes) -> bytes:
    """Returns a record's index key: by write time or, once it has outlived its tokens, by `keep_until_ms`."""
    if stored.keep_until_ms and not stored.write_time_ms:
        return KEPT_INDEX + _U64.pack(stored.keep_until_ms) + user
    return _index_key(stored.write_time_ms, user)


def _index_key(time_ms: int, user: bytes = b"") -> bytes:
    return keys.REVOCATION_INDEX + _U64.pack(time_ms) + user
