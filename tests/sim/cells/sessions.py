"""Invariant 7: sessions end with their leases, in time, and cell 0 reports exactly that to watchers."""

from __future__ import annotations

import asyncio

from kvraft.api.shards import shard_of
from kvraft.machine import leases, shards
from kvraft.machine.users.accounts import gateway_leases, sessions
from kvraft.machine.users.core import keys
from kvraft.node.replica.expiry import GRACE_MS
from kvraft.v1 import session_pb2
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.mail import parts_of
from tests.sim.cells.workload import DEVICES
from tests.sim.history import Violation

LATE_S_MAX = 2.0
"""How long a session may outlive its lease, not counting faults and freezes."""
GATEWAY_TTL_MS = 2_000
_LOOK_S = 0.1
_SESSIONS = {keys.session_key(*device) for device in DEVICES}


def _is_served(table: bytes | None, device: tuple[str, str]) -> bool:
    return table is None or table[shard_of(device[0])] in shards.SERVED


def _device_of(part) -> tuple[str, str]:
    return part.user_data.connect_device.user_id, part.user_data.connect_device.device_id


def _has_grace(cell: Cell) -> bool:
    return cell.world.loop.time() < cell.elected_s + GRACE_MS / 1_000 + 0.5


class Sessions:
    """Observes the entries. Every method raises Violation."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._watched = {}
        """The last change of each session row that cell 0 has recorded."""
        self._granted = {}
        """The cell that granted each lease."""
        self._renewed_ms = {}
        """By cell and gateway lease: when it was last used or renewed, or a session on it arrived."""

    def begin(self, cell: Cell, command) -> None:
        self._cell = cell
        self._parts = list(command.list.commands) if command.HasField("list") else [command]
        self._is_move = self._parts[0].cell.HasField("shard")
        self._table = cell.leader.machine.shards

    def write(self, key: bytes, row: bytes | None, previous: bytes | None) -> None:
        is_clients = any(each.HasField("user_data") for each in self._parts)
        if row is None and key in _SESSIONS and not self._is_move and not is_clients:
            session, home = session_pb2.Session.FromString(previous), self._world.cells[0]
            if session.gateway_address:  # only those on gateway leases have one
                self._check_gateway_expiry(session)
                return
            lease = leases.find(home.state, session.lease_id)
            if lease is not None and lease.expires_ms > home.leader.machine.clock_ms:
                raise Violation(f"7: a session ended before its lease: {session}")
            self._world.events["session expired"] += 1

    def _check_gateway_expiry(self, session: session_pb2.Session) -> None:
        cell = self._cell
        if cell.leader.machine.clock_ms < self._renewed_ms[cell.cell_id, session.lease_id] + GATEWAY_TTL_MS:
            raise Violation(f"7: a session ended before its gateway lease: {session}")
        self._world.events["gateway session expired"] += 1

    def _note_renewals(self, answer) -> None:
        cell, machine, lease_ids = self._cell, self._cell.leader.machine, []
        for part, each in zip(self._parts, parts_of(answer), strict=False):
            kind = getattr(each.result, "kind", "")
            is_opened = kind == "connect_device" and any(machine.touched.sessions)
            if is_opened and each.result.response.session == sessions.find(cell.state, *_device_of(part)):
                lease_ids.append(part.user_data.connect_device.lease_id)
            elif kind == "renew_gateway_lease" and each.result.response.renewed:
                lease_ids.append(part.user_data.renew_gateway_lease.lease_id)
        for device in DEVICES:
            session = _is_served(machine.shards, device) and sessions.find(cell.state, *device)
            if session and session.gateway_address:
                if gateway_leases.expiry_of(cell.state, session.lease_id) is None:
                    raise Violation(f"7: cell {cell.cell_id} lacks the gateway lease of {session}")
                if not _is_served(self._table, device):
                    lease_ids.append(session.lease_id)
                    self._world.events["gateway session moved"] += 1
        self._renewed_ms.update({(cell.cell_id, each): machine.clock_ms for each in lease_ids})

    def end(self, answer) -> None:
        cell, changes = self._cell, self._cell.leader.machine.changes
        self._note_renewals(answer)
        if self._is_move and changes:
            raise Violation(f"7: a step of a move was reported to watchers: {changes[0]}")
        for _, changed in () if cell.cell_id else changes:
            self._watched.update((each[0], each[1]) for each in changed if each[0] in _SESSIONS)
        for lease_id in (each.grant_lease.lease_id for each in self._parts if each.HasField("grant_lease")):
            is_there = leases.find(cell.state, lease_id) is not None
            if is_there and self._granted.setdefault(lease_id, cell.cell_id) != cell.cell_id:
                raise Violation(f"7: two cells granted lease {lease_id}")

    async def watch_deadlines(self) -> None:
        """Measures for how long each session has outlived its lease without an excuse."""
        world, late_s = self._world, {}
        while True:
            await asyncio.sleep(_LOOK_S)
            late_s = {name: late_s.get(name, 0.0) + _LOOK_S for name in self._overdue()}
            if late_s:
                world.events["look at an overdue session"] += 1
            if late := [name for name, seconds in late_s.items() if seconds > LATE_S_MAX]:
                raise Violation(f"7: session {late[0]} outlives its lease by more than {LATE_S_MAX} s")

    def _overdue(self):
        world, home = self._world, self._world.cells[0]
        for cell in world.cells:
            table = cell.leader.machine.shards
            if table is None or world.loop.time() < max(cell.disturbed_until_s, home.disturbed_until_s):
                continue
            for device in DEVICES:
                session = table[shard_of(device[0])] in shards.SERVED and sessions.find(cell.state, *device)
                if session and session.gateway_address:
                    is_due = gateway_leases.expiry_of(cell.state, session.lease_id) < cell.time_ms()
                    if is_due and not _has_grace(cell):
                        yield cell.cell_id, *device, session.epoch
                    continue
                lease = session and leases.find(home.state, session.lease_id)
                if session and (not lease or (lease.expires_ms < home.time_ms() and not _has_grace(home))):
                    yield cell.cell_id, *device, session.epoch

    def check_at_rest(self) -> None:
        for key, row in self._watched.items():
            if sessions.end_of_row(row) is None:
                raise Violation(f"7: the watchers of cell 0 never learned that session {key!r} has ended")
