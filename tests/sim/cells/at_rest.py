"""Invariant 8, and the end of the others: the cluster once every move and delivery must have finished."""

from __future__ import annotations

from itertools import product

import pytest

from kvraft.api.shards import SHARDS, shard_of
from kvraft.machine import leases, shards
from kvraft.machine.cells import copies, directory, erasure_notices, moves
from kvraft.machine.machine import Machine
from kvraft.machine.users.accounts import gateway_leases, sessions
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import erasing, group_rows, keys, outbox
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.queues import due_index, queues
from kvraft.node.cells import frames
from kvraft.v1 import cell_pb2
from tests.sim.cells.cluster import OTHER_NODE, Cell, Rows, World
from tests.sim.cells.mail import Accepted, Mail
from tests.sim.cells.ownership import shard_of_row
from tests.sim.cells.workload import DEVICES, GROUPS, STEADY, TEAM, USERS
from tests.sim.history import Violation

_REPLAY_ALLOWANCE = 20
"""So small that the replay pauses inside of entries, which the nodes did not."""


def confirm_at_once(patch: pytest.MonkeyPatch) -> None:
    """The shortened checks of group views never stop, and their deferred confirmations can overlap, so that
    some channel always has an entry."""
    patch.setattr(frames, "LINGER_S", 0.01)
    patch.setattr(frames, "BUSY_LINGER_S", 0.01)


def unfinished(world: World) -> str:
    """Returns what is still in progress, or an empty string."""
    home = world.cells[0].state
    shard_map = directory.read(home)
    if shard_map.moves:
        return f"the map has the move {shard_map.moves[0]}"
    if lease := next(leases.scan(home, 0), None):
        return f"{lease} has not expired"
    for cell in _running(world):
        state = cell.state
        if row := next(moves.scan(state), None):
            return f"cell {cell.cell_id} has the move {row}"
        if user_id := next(erasing.users(state), None):
            return f"cell {cell.cell_id} is erasing {user_id}"
        if device := next(due_index.until(state, cell.time_ms() - 2_000), None):
            return f"the queue of {device} is overdue"  # with a small budget, a command processes only one
        if channel := next(outbox.waiting(state), None):
            return f"cell {cell.cell_id} has entries in channel {channel}"
        if any(queues.find(state, *each).scheduled for each in DEVICES):
            return f"cell {cell.cell_id} has a scheduled message"
        if directory.read(state) != shard_map or _auth(state) != _auth(home):
            return f"cell {cell.cell_id} has an old map, old auth rows or old revocations"
        if erasure_notices.notice(state) != erasure_notices.notice(home):
            return f"cell {cell.cell_id} has an old erasure notice"
        if lease_id := next(gateway_leases.due(state, leases.END_OF_TIME_MS), None):
            return f"gateway lease {lease_id} has not expired in cell {cell.cell_id}"
        if device := next((each for each in DEVICES if sessions.find(state, *each)), None):
            return f"the session of {device} outlives its lease"
    return ""


def _auth(state: Rows) -> object:
    records = [revocations.find(state, user_id) for user_id in USERS]
    return list(state.scan(*copies.AUTH_ROWS)), [(each.user_time_ms, each.devices) for each in records]


def _running(world: World) -> list[Cell]:
    """A removal counts even if the operator never got its response."""
    cells = directory.read(world.cells[0].state).cells
    removed = {each.cell_id for each in cells if each.state == cell_pb2.CELL_STATE_REMOVED}
    return [cell for cell in world.cells if not cell.is_removed and cell.cell_id not in removed]


def check(world: World, mail: Mail) -> None:
    """Raises Violation."""
    owners, merged = directory.read(world.cells[0].state).owners, Rows()
    for cell in _running(world):
        state, name = cell.state, f"cell {cell.cell_id}"
        expected = bytes(shards.OWNED if owner == cell.cell_id else shards.ABSENT for owner in owners)
        if state.get(shards.TABLE)[:SHARDS] != expected:
            raise Violation(f"8: {name} does not serve the shards that the map gives it")
        if list(shards.served(state).scan(b"\x00", None)) != list(state.scan(b"\x00", None)):
            raise Violation(f"8: {name} has rows or index entries of shards that it does not own")
        owned = {key: row for key, row in state.rows.items() if shard_of_row(key) is not None}
        if left := [key for key in owned if key[0] == 4 and key[3:4] == outbox.KIND and len(key) > 6]:
            raise Violation(f"6: {name} has the outbox rows {left}")
        merged.rows.update(owned)
        if erasure_notices.notice(state).erase_ms != mail.last_erase_ms:
            raise Violation(f"8: {name} does not know of the last erasure")
        check_state(cell)
    for cell in world.cells:
        check_replay(cell)
    mail.check_at_rest()
    _check_members(merged)
    _check_history(merged, mail)
    _check_queues(world, mail)


def check_state(cell: Cell) -> None:
    """Runs the checks of `kvctl check`. Raises Violation."""
    state_check = StateCheck(cell.state)
    while state_check.step(1_000):
        pass
    if state_check.findings:
        raise Violation(f"8: the rows of cell {cell.cell_id} are inconsistent: {state_check.findings}")


def check_replay(cell: Cell) -> None:
    """Applies a cell's log again, with pauses. Raises Violation."""
    state = cell.first.view()
    machine = Machine(state)
    machine.node_id = OTHER_NODE
    for data, term in cell.log:
        machine.allowance = _REPLAY_ALLOWANCE
        for _ in machine.apply(data, term):
            machine.allowance = _REPLAY_ALLOWANCE
    for node in cell.nodes:
        node.catch_up(len(cell.log))
        if node.store.rows != state.rows:
            raise Violation(f"a replay of the log of cell {cell.cell_id} differs from node {node.node_id}")


def _check_members(merged: Rows) -> None:
    for user_id, group_id in product(USERS, GROUPS):
        member, listed = (
            group_rows.member(merged, group_id, user_id),
            merged.get(keys.user_group_key(user_id, group_id)),
        )
        if (member and member.join_revision) != (listed and int.from_bytes(listed)):
            raise Violation(f"8: {user_id} lists {group_id} as {listed!r}, but is the member {member}")


def _check_history(merged: Rows, mail: Mail) -> None:
    for user_id, other in product(STEADY, (*STEADY, TEAM)):
        place = history_rows.view_of(user_id, other, other if other == TEAM else "")
        conversation = conversations.find(merged, place)
        entries = (
            [each for each in conversation.entries() if each.kind != history_rows.EVENT]
            if conversation
            else []
        )
        found = [
            (each.revision, each.message.message_id, None if each.deleted else each.message.payload)
            for each in map(conversations.to_proto, entries)
        ]
        payloads = {revision: payload for revision, _, payload in found}
        expected = sorted(
            (each.revision, each.message_id, mail.sent[each].shown(user_id, payloads.get(each.revision)))
            for each in mail.history[user_id, other]
        )
        if found != expected:
            raise Violation(f"4: the history of {user_id} with {other} is {found}, not {expected}")


def _check_queues(world: World, mail: Mail) -> None:
    """Checks that expiry, edits and deletions have reached every queued copy."""
    owners = directory.read(world.cells[0].state).owners
    for device in DEVICES:
        cell = world.cells[owners[shard_of(device[0])]]
        for _, entry, message in queues.live_after(cell.state, *device, 0, 0):
            if entry.expire_ms < cell.time_ms() - 2_000:
                raise Violation(f"8: {message.message_id} has not expired in the queue of {device}")
            sent = mail.sent.get(Accepted(message.message_id, entry.revision))
            if not sent or device[0] not in sent.followers:
                continue
            is_unchanged = sent.payload == message.message_id[1:].encode()  # it may be a device's own
            if not is_unchanged and sent.payload != message.payload:
                raise Violation(f"4: {device} missed a change of {message.message_id}")
