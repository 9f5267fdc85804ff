"""The changes of access after a restored state: logouts, suspensions, removed devices, replaced identity
keys, deleted push tokens, and changes of roles, principals and issuers.

Each history contributes the difference between two of its states. That is not its log, so a gap in between
hides nothing. Nor is it what the history merely lacks: a restore to an earlier time has not deleted that.
Principals, issuers and push tokens that were added later are lost like other writes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from copy import copy
from hashlib import sha256

from kvraft.api.shards import shard_of
from kvraft.backup.archive.files import Erasure
from kvraft.backup.archive.names import format_time
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.internal.v1.row_pb2 import PrekeysRow, RevocationRow, UserRow
from kvraft.machine import shards
from kvraft.machine.cells import copies
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.accounts import prekeys
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.owned_keys import users_and_owners
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.machine.users.queues import push_feed
from kvraft.restore import later_access
from kvraft.restore.later_access import Access, Change
from kvraft.storage.interfaces import StateReader
from kvraft.v1.session_pb2 import Device
from kvraft.v1.user_data_pb2 import UserDataCommand

_PLACEHOLDER = "restore"
"""A device that exists while a user's only device is replaced by one with the same ID."""


class LaterChanges:
    """Collects the changes to one restored state, which it does not modify."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self.erasures: set[Erasure] = set()
        self.revocations: list[tuple[bytes, RevocationRow]] = []
        """By the digest of the user."""
        self.auth_copies: list[RowsCommand] = []
        """All auth rows of each later state."""
        self._access: dict[bytes, bytes | None] = {}
        """The last rows of the roles, principals and issuers that have changed; None if deleted."""
        self._skips_grants = False
        self._user_ids: dict[bytes, str] = {}
        """Of the restored users among `revocations`, by digest."""
        self._removed_devices = defaultdict[str, set[str]](set)
        self._successors: dict[str, Device] = {}
        """A device that each of those users had last."""
        self._identity_keys: dict[tuple[str, str], PrekeysRow] = {}
        self._push_tokens: dict[tuple[str, str, int], None] = {}

    def add(self, before: StateReader, later: StateReader, *, is_own_cell: bool) -> None:
        """Takes the changes between two states of one history, which may be of any cell. `before` is the
        restored state if `later` continues it. Histories must be added oldest first."""
        tables = before.get(shards.TABLE), later.get(shards.TABLE)
        for user_id in users_and_owners(shards.served(self._state, shards.COMPLETE)):
            record = revocations.find(later, user_id)
            if record.ByteSize():
                self._user_ids[revocations.digest(user_id)] = user_id
            if record.erase_time_ms > max(
                revocations.find(each, user_id).erase_time_ms for each in (before, self._state)
            ):
                self.erasures.add(
                    (record.erase_time_ms, record.erase_revision, sha256(user_id.encode()).digest())
                )
                continue
            self._add_logouts(later, user_id)
            if all(table is None or table[shard_of(user_id)] in shards.COMPLETE for table in tables):
                self._add_deletions(before, later, user_id)
        self._add_revocations(before, later)
        if is_own_cell:  # another cell's copy may be older
            for rows in (keys.ROLES, keys.PRINCIPALS, keys.ISSUERS):
                old, new = dict(before.scan(*rows)), dict(later.scan(*rows))
                self._access |= {
                    key: new.get(key) for key in sorted({*old, *new}) if old.get(key) != new.get(key)
                }
        self.auth_copies.append(
            RowsCommand(rows=[{"key": k, "value": v} for k, v in later.scan(*copies.AUTH_ROWS)])
        )

    def _add_revocations(self, before: StateReader, later: StateReader) -> None:
        for row_key, row in later.scan(keys.REVOCATION, prefix_end(keys.REVOCATION)):
            if self._state.get(row_key) != row:
                record = RevocationRow.FromString(row)
                if record.erase_time_ms == RevocationRow.FromString(before.get(row_key) or b"").erase_time_ms:
                    # Release 0.5.0 gave a repeated erasure a new time, which would cover the ID's next owner.
                    record.erase_time_ms = record.erase_revision = 0
                self.revocations.append((row_key.removeprefix(keys.REVOCATION), record))

    def _add_logouts(self, later: StateReader, user_id: str) -> None:
        """Every cell records a logout with its time, whichever had the user."""
        for device_id, _ in push_feed.of_user(self._state, user_id):
            ours, theirs = (revocations.cutoff(each, user_id, device_id)[0] for each in (self._state, later))
            if theirs > ours:
                self._push_tokens |= dict.fromkeys((user_id, device_id, kind) for kind in push_feed.KINDS)

    def _add_deletions(self, before: StateReader, later: StateReader, user_id: str) -> None:
        for device_id, row in push_feed.of_user(self._state, user_id):
            old, new = (push_feed.find(each, user_id, device_id) for each in (before, later))
            for kind in push_feed.KINDS:
                ours, had, has = (each and push_feed.token_of(each, kind).token for each in (row, old, new))
                if ours and ours == had != has:
                    self._push_tokens[user_id, device_id, kind] = None
        restored, earlier, last = (_user(each, user_id) for each in (self._state, before, later))
        if last.devices and (successor := self._successors.get(user_id)) and _has(earlier, successor):
            self._successors[user_id] = successor if _has(last, successor) else last.devices[0]
        for device in restored.devices if last.devices else ():
            if not _has(earlier, device):
                continue
            if not _has(last, device):
                self._removed_devices[user_id].add(device.device_id)
                self._successors.setdefault(user_id, last.devices[0])
                continue
            old_keys, new_keys = (prekeys.find(each, user_id, device.device_id) for each in (before, later))
            if old_keys and new_keys and old_keys.identity_key != new_keys.identity_key:
                self._identity_keys[user_id, device.device_id] = new_keys

    def without(self, skipped: Collection[str]) -> LaterChanges:
        """Returns a copy without some kinds of change. Erasures and logouts always remain."""
        rest, skips_all = copy(self), "all" in skipped
        rest._skips_grants = "grants" in skipped
        if skips_all:
            rest._access = {}
        if skips_all or "devices" in skipped:
            rest._removed_devices, rest._identity_keys = defaultdict(set), {}
        rest.revocations = [(user, copy(record)) for user, record in self.revocations]
        for user, record in rest.revocations:
            if skips_all or (rest._skips_grants and _shortens_suspension(self._record(user), record)):
                record.suspension_end_ms = record.suspension_change_ms = 0
        return rest

    def _record(self, user: bytes) -> RevocationRow:
        return RevocationRow.FromString(self._state.get(keys.REVOCATION + user) or b"")

    def device_commands(self, erased: Collection[str]) -> Iterator[UserDataCommand]:
        """Yields the commands for the users who are not `erased`."""
        for user_id, device_id, kind in self._push_tokens:
            if user_id not in erased:
                yield UserDataCommand(
                    delete_push_token={"user_id": user_id, "device_id": device_id, "kind": kind}
                )
        for (user_id, device_id), row in self._identity_keys.items():
            # This discards the keys of the earlier identity.
            if user_id not in erased and device_id not in self._removed_devices.get(user_id, ()):
                request = {"user_id": user_id, "device_id": device_id, "identity_key": row.identity_key}
                signed = {"signed_prekey": row.signed_prekey} if row.HasField("signed_prekey") else {}
                yield UserDataCommand(upload_prekeys=request | signed)
        for user_id, removed in self._removed_devices.items():
            if user_id not in erased and not self._loses_all(user_id):
                yield from (_removal(user_id, each) for each in sorted(removed))

    def _loses_all(self, user_id: str) -> bool:
        return len(self._removed_devices[user_id]) == len(_user(self._state, user_id).devices)

    def replacements(self, erased: Collection[str]) -> Iterator[tuple[int, list[UserDataCommand]]]:
        """A user cannot be without a device, so the last one gives way to a later one. Yields the commands
        for each such user, with the time of that registration, by which a later restore recognizes the
        device."""
        for user_id in filter(self._loses_all, sorted(self._removed_devices.keys() - erased)):
            successor, (*others, last) = self._successors[user_id], sorted(self._removed_devices[user_id])
            commands = [_removal(user_id, each) for each in others]
            if successor.device_id == last:
                placeholder = _PLACEHOLDER + "2" * (last == _PLACEHOLDER)
                commands += [_registration(user_id, Device(device_id=placeholder)), _removal(user_id, last)]
                last = placeholder
            commands += [_registration(user_id, successor), _removal(user_id, last)]
            yield successor.create_time.ToMilliseconds(), commands

    def access_commands(self) -> Iterator[UserDataCommand]:
        """Yields the commands for roles, principals and issuers."""
        return later_access.commands(*self._accesses())

    def deleted_issuers(self) -> set[str]:
        """Includes those that are left without a key or an audience."""
        old, new = self._accesses()
        return old.issuers.keys() - new.issuers

    def _accesses(self) -> tuple[Access, Access]:
        old, new = Access.read(self._state, {}), Access.read(self._state, self._access)
        return old, later_access.narrowed(old, new) if self._skips_grants else new

    def describe(self, erased: Collection[str], *, with_access: bool) -> Iterator[Change]:
        """Yields the changes, those that affect the most users first. It names no erased user."""
        if with_access:
            yield from later_access.changes(*self._accesses())
        for user_id in sorted(self._removed_devices.keys() - erased):
            for device_id in sorted(self._removed_devices[user_id]):
                yield Change(f"{_device(user_id, device_id)} is removed, with its queue")
            if self._loses_all(user_id):
                yield Change(f"{_device(user_id, self._successors[user_id].device_id)} is added", widens=True)
        for user_id, device_id in self._identity_keys:
            if user_id not in erased and device_id not in self._removed_devices.get(user_id, ()):
                yield Change(f"{_device(user_id, device_id)} gets another identity key", widens=True)
        yield from self._describe_revocations(erased)
        for user_id, device_id in dict.fromkeys(each[:2] for each in self._push_tokens):
            if user_id not in erased:
                yield Change(f"{_device(user_id, device_id)} loses a push token")

    def _describe_revocations(self, erased: Collection[str]) -> Iterator[Change]:
        """Every cell has all records, and describes those of its own users."""
        records = defaultdict[str, list[RevocationRow]](list)
        for user, record in self.revocations:
            if (user_id := self._user_ids.get(user)) and user_id not in erased:
                records[user_id].append(record)
        for user_id, later in sorted(records.items()):
            known = revocations.find(self._state, user_id)
            last = max(known, *later, key=lambda each: each.suspension_change_ms)
            if (end_ms := last.suspension_end_ms) != known.suspension_end_ms:
                status = f"suspended until {format_time(end_ms)}" if end_ms else "no longer suspended"
                yield Change(f"user {user_id!r} is {status}", _shortens_suspension(known, last))
            if any(each.user_time_ms > known.user_time_ms for each in later):
                yield Change(f"user {user_id!r} is logged out")
            logged_out = {each.digest for row in later for each in row.devices if each not in known.devices}
            for device in _user(self._state, user_id).devices:
                if revocations.digest(user_id, device.device_id) in logged_out:
                    yield Change(f"{_device(user_id, device.device_id)} is logged out")

    def effect(self, erased: Collection[str]) -> object:
        """Returns a value that is equal for two collections if they deny access to the same users and
        principals."""
        denials = set()
        for user, record in self.revocations:
            denials |= {(user, *each) for each in _denials(record) - _denials(self._record(user))}
        commands = [*self.device_commands(erased), *self.access_commands()]
        return set(erased), denials, commands, list(self.replacements(erased))


def _shortens_suspension(old: RevocationRow, new: RevocationRow) -> bool:
    return max(new.suspension_end_ms, new.suspension_change_ms) < old.suspension_end_ms


def _device(user_id: str, device_id: str) -> str:
    return f"device {device_id!r} of user {user_id!r}"


def _denials(record: RevocationRow) -> set[tuple[bytes, int]]:
    found = {(b"suspension", record.suspension_end_ms), (b"logout", record.user_time_ms)}
    found |= {(b"theft", each) for each in (record.refresh_time_ms, *record.stolen_logins_ms)}
    return found | {(each.digest, each.time_ms) for each in record.devices}


def _removal(user_id: str, device_id: str) -> UserDataCommand:
    # The device may only have been replaced. The later revocation record lists it if it was removed.
    return UserDataCommand(remove_device={"user_id": user_id, "device_id": device_id, "may_return": True})


def _registration(user_id: str, device: Device) -> UserDataCommand:
    return UserDataCommand(
        register_device={"user_id": user_id, "device_id": device.device_id, "label": device.label}
    )


def _user(state: StateReader, user_id: str) -> UserRow:
    found = find_user(state, user_id)
    return UserRow() if found is None else found[0]


def _has(user: UserRow, device: Device) -> bool:
    """A device that was removed and registered again is another one."""
    found = find_device(user, device.device_id)
    return found is not None and found.create_time == device.create_time
