"""Carries over to a restored state what took access away later: logouts, suspensions, removed devices,
deleted push tokens, and changes of roles, principals and issuers.

The source is a later state and not the log, so a gap in between hides nothing. Principals, issuers and push
tokens that were added later are lost like other writes.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256

from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine import shards
from kvraft.machine.cells import copies
from kvraft.machine.keys import prefix_end
from kvraft.machine.machine import read_memory
from kvraft.machine.space import KvSpace
from kvraft.machine.users.auth import issuers, rbac, revocations
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import find_device, find_user, users_after
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.queues import push_feed
from kvraft.storage.interfaces import StateReader
from kvraft.storage.state import LayeredState
from kvraft.v1 import auth_pb2
from kvraft.v1.user_data_pb2 import UserDataCommand


class Logouts:
    """Changes the revocation records of a restored state, and collects the commands for the rest."""

    def __init__(self, state: LayeredState, now_ms: int, *, is_whole: bool) -> None:
        """`is_whole`: no cell keeps its data."""
        self._state, self._now_ms, self._is_whole = state, now_ms, is_whole
        self.commands: list[UserDataCommand] = []
        self.erased = set[bytes]()
        """The SHA-256 of each ID."""

    def take(self, later: StateReader, *, is_continuation: bool) -> None:
        """Compares with a later state of any cell. Only a continuation, which no restore separates from this
        state, proves that what it lacks was deleted."""
        state, table = self._state, later.get(shards.TABLE)
        for user_id in users_after(shards.served(state, shards.COMPLETE), ""):
            if (
                revocations.find(later, user_id).erase_time_ms
                > revocations.find(state, user_id).erase_time_ms
            ):
                self.erased.add(sha256(user_id.encode()).digest())
            elif is_continuation and (table is None or table[shard_of(user_id)] in shards.COMPLETE):
                self.commands += _deletions(state, later, user_id)
            else:
                self.commands += _logouts(state, later, user_id)
        revision, clock_ms = read_memory(state)
        level = state.applied.configuration.level
        space = UserSpace(KvSpace(state, revision), max(clock_ms, self._now_ms), Touched(), level)
        for row_key, row in later.scan(keys.REVOCATION, prefix_end(keys.REVOCATION)):
            if state.get(row_key) != row:
                revocations.merge(space, row_key.removeprefix(keys.REVOCATION), RevocationRow.FromString(row))
        if not self._is_whole:  # as the rejoin does, in case no running cell has newer rows
            rows = [{"key": row_key, "value": row} for row_key, row in later.scan(*copies.AUTH_ROWS)]
            copies.copy_auth(space, RowsCommand(rows=rows))
        elif (cell := shards.cell(state)) is None or not cell.cell_id:
            self.commands += _access_changes(state, later) if later.get(keys.AUTH) else ()
        state.mark_applied(state.applied.index, state.applied.term)
        state.flush_now()


def _deletions(state: StateReader, later: StateReader, user_id: str) -> Iterator[UserDataCommand]:
    """Yields the commands that delete the push tokens and devices that a user no longer has."""
    for device_id, row in push_feed.of_user(state, user_id):
        newer = push_feed.find(later, user_id, device_id)
        for kind in push_feed.KINDS:
            if newer is None or push_feed.token_of(newer, kind).token != push_feed.token_of(row, kind).token:
                ids = {"user_id": user_id, "device_id": device_id}
                yield UserDataCommand(delete_push_token={**ids, "kind": kind})
    if (found := find_user(state, user_id)) and (newer_user := find_user(later, user_id)):
        for device in found[0].devices:
            if find_device(newer_user[0], device.device_id) is None:
                yield UserDataCommand(remove_device={"user_id": user_id, "device_id": device.device_id})


def _logouts(state: StateReader, later: StateReader, user_id: str) -> Iterator[UserDataCommand]:
    """Yields the commands that delete the push tokens of the devices that have logged out since."""
    for device_id, _ in push_feed.of_user(state, user_id):
        if (
            revocations.cutoff(later, user_id, device_id)[0]
            > revocations.cutoff(state, user_id, device_id)[0]
        ):
            yield UserDataCommand(delete_push_token={"user_id": user_id, "device_id": device_id})


def _access_changes(state: StateReader, later: StateReader) -> Iterator[UserDataCommand]:
    """A new role is copied too, because a changed principal may have it. It grants nothing on its own."""
    for role in rbac.rows(later, keys.ROLES, auth_pb2.AuthRole):
        if later.get(keys.role_key(role.name)) != state.get(keys.role_key(role.name)):
            yield UserDataCommand(update_role={"role": role})
    for role in rbac.rows(state, keys.ROLES, auth_pb2.AuthRole):
        if later.get(keys.role_key(role.name)) is None:
            yield UserDataCommand(delete_role={"role": role.name})
    for principal in rbac.rows(state, keys.PRINCIPALS, auth_pb2.Principal):
        if (newer := rbac.find_principal(later, principal.name)) is None:
            yield UserDataCommand(delete_principal={"principal": principal.name})
        elif newer != principal:
            roles = [each for each in newer.roles if each in rbac.BUILT_IN or later.get(keys.role_key(each))]
            del newer.roles[:]
            newer.roles.extend(roles)
            yield UserDataCommand(update_principal={"principal": newer})
    for issuer in rbac.rows(state, keys.ISSUERS, auth_pb2.Issuer):
        changed = auth_pb2.Issuer.FromString(later.get(keys.issuer_key(issuer.name)) or b"")
        if not changed.name or issuers.check_change(changed, issuer):
            yield UserDataCommand(delete_issuer={"issuer": issuer.name})
        if changed.name and changed != issuer:
            yield UserDataCommand(update_issuer={"issuer": changed})
