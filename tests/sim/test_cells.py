"""The simulator of a sharded cluster (`tests.sim.cells`), with fixed seeds."""

from __future__ import annotations

import asyncio
import inspect
import subprocess
import sys
from collections.abc import Callable

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import shards
from kvraft.machine.cells import directory, earlier_keys
from kvraft.machine.results import Answer
from kvraft.machine.users.history import history_rows, retention
from kvraft.machine.users.queues import queues
from kvraft.node.cells import host, mover
from kvraft.storage.errors import DamagedStateError
from kvraft.v1 import contact_pb2
from tests.sim.catching_seeds import search
from tests.sim.cells.at_rest import check_state
from tests.sim.cells.clients import Clients
from tests.sim.cells.cluster import Node, World
from tests.sim.cells.mail import Mail
from tests.sim.cells.mutants import MUTANTS, Mutant
from tests.sim.cells.nemesis import Operator
from tests.sim.cells.simulation import run
from tests.sim.cells.workload import TEAM, USERS

SEEDS = (pytest.param(3, marks=pytest.mark.acceptance), 4)
"""Multiples of 3 erase stored answers during moves, and multiples of 4 fill the outbox."""
MUTANT_SEEDS = range(1, 41)


@pytest.mark.parametrize("seed", SEEDS)
def test_multi_cell_simulation_keeps_its_invariants(seed: int) -> None:
    result = run(seed)
    if result.failure is not None:
        raise result.failure
    assert result.events["shard moved"]
    assert result.events["outbox entry"]


@pytest.mark.acceptance
def test_cell_simulator_command_runs_a_seed() -> None:
    """Unlike the tests, it uses the compiled modules if they were built."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.sim.cells", "1..1"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "shard moved" in done.stdout


def test_a_background_call_that_is_canceled_at_once_is_closed() -> None:
    """Python would otherwise warn that it was never awaited."""

    async def story(world: World, _mail: Mail) -> None:
        task = world.cells[0].nodes[0].cells.spawn(call := asyncio.sleep(1))
        task.cancel()
        await asyncio.wait((task,))
        assert inspect.getcoroutinestate(call) == inspect.CORO_CLOSED

    assert run(1, story=story).failure is None


@pytest.mark.acceptance
@pytest.mark.release(covered_by="sim/test_simulation.py::test_simulation_is_deterministic_across_hash_seeds")
def test_multi_cell_simulation_is_deterministic() -> None:
    assert run(2).digest == run(2).digest


@pytest.mark.parametrize("blocker", [None, "sender", "reader"])
def test_a_block_hides_a_read_receipt_from_another_cell(blocker: str | None) -> None:
    sender_id, reader_id = USERS[:2]
    is_blocking = blocker is not None
    user_id, blocked_id = (reader_id, sender_id) if blocker == "reader" else (sender_id, reader_id)

    async def story(world: World, mail: Mail) -> None:
        clients, home = Clients(world, mail), world.cells[0]
        await clients.set_up()
        await Operator(world).add_cells()
        move = {"first_shard": shard_of(TEAM), "shard_count": 1, "destination": 1}
        await host.apply(home.leader.cells, 0, CellCommand(change_map={"begin": move}))
        message = {"message_id": "m1", "sender_id": sender_id, "group_id": TEAM, "content_type": 1}
        block = {"user_id": user_id, "blocked_id": blocked_id, "scope": contact_pb2.BLOCK_SCOPE_DIRECT}
        for user_data in (
            *([{"block_user": block}] if is_blocking else []),
            {"send_message": {"message": message, "keep_history": True}},
            {"mark_read": {"user_id": reader_id, "group_id": TEAM, "through_revision": 1 << 40}},
        ):
            await asyncio.sleep(2)
            await clients.write([Command(user_data=user_data)])
        await asyncio.sleep(2)
        queued = queues.live_after(home.state, sender_id, "phone", 0, 0)
        assert any(each.message.event.HasField("read") for each in queued) != is_blocking

    result = run(1, story=story)
    assert result.failure is None
    assert result.events["shard moved"] == 1


async def keys_across_sharding(world: World, mail: Mail) -> None:
    """A keyed request is retried after sharding, and a new one is made while cell 0 is down."""
    clients, home, other = Clients(world, mail), world.cells[0], world.cells[1]
    await clients.set_up()

    async def take(node: Node, key: bytes) -> Answer | RequestError:
        done = world.loop.create_future()
        request = {"user_id": USERS[0], "request_id": {"sequence": key[0]}}
        command = Command(user_data={"take_prekeys": request}, idempotency_key=key * 16)
        node.write(command.SerializeToString(), done.set_result)
        return await done

    first = await take(home.leader, b"a")
    await Operator(world).add_cells()
    move = {"first_shard": shard_of(USERS[0]), "shard_count": 1, "destination": 1}
    await host.apply(home.leader.cells, 0, CellCommand(change_map={"begin": move}))
    await asyncio.sleep(2)
    assert (await take(other.leader, b"a")).result.response == first.result.response
    home.elect(60)
    assert isinstance(await take(other.leader, b"b"), Answer)


def test_only_idempotency_keys_from_before_sharding_need_cell_0() -> None:
    assert run(1, story=keys_across_sharding).failure is None


def test_a_key_that_the_filter_omits_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(earlier_keys, "add", lambda *_: None)
    assert "applied again" in str(run(1, story=keys_across_sharding).failure)


def test_a_view_of_a_remote_group_is_deleted_with_the_history() -> None:
    async def story(world: World, mail: Mail) -> None:
        clients, home = Clients(world, mail), world.cells[0]
        await clients.set_up()
        await Operator(world).add_cells()
        move = {"first_shard": shard_of(TEAM), "shard_count": 1, "destination": 1}
        await host.apply(home.leader.cells, 0, CellCommand(change_map={"begin": move}))
        await until(lambda: not directory.read(home.state).moves)
        message = {"message_id": "m1", "sender_id": USERS[0], "group_id": TEAM, "content_type": 1}
        await clients.write([Command(user_data={"send_message": {"message": message, "keep_history": True}})])
        view = history_rows.group_view(USERS[1], TEAM).thread()
        await asyncio.sleep(3 * retention.VIEW_CHECK_MS / 1_000)
        assert home.state.get(view) is not None
        await clients.write([Command(user_data={"delete_group": {"group_id": TEAM}})])
        await asyncio.sleep(2 * retention.VIEW_CHECK_MS / 1_000)
        assert home.state.get(view) is None
        check_state(home)

    assert run(1, story=story).failure is None


def test_a_former_leader_commits_a_move_while_the_next_reads_the_map(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(world: World, _: Mail) -> None:
        home = world.cells[0]
        await Operator(world).add_cells()
        move = {"first_shard": 0, "shard_count": 1, "destination": 1}
        await host.apply(home.leader.cells, 0, CellCommand(change_map={"begin": move}))
        await until(lambda: home.leader.machine.shards[0] == shards.LEAVING)
        successor = home.nodes[1]
        successor.catch_up(len(home.log))
        read_rows = successor.cells.read_rows

        async def read_after_commit(*arguments):
            await until(lambda: directory.read(home.state).owners[0] == 1)
            return await read_rows(*arguments)

        monkeypatch.setattr(successor.cells, "read_rows", read_after_commit)
        assert await mover.send_shards(successor.cells)
        await until(lambda: not directory.read(home.state).moves)

    result = run(1, story=story)
    assert result.failure is None
    assert result.events["shard moved"] == 1


async def until(condition: Callable[[], bool]) -> None:
    for _ in range(5_000):
        if condition():
            return
        await asyncio.sleep(0.001)
    raise AssertionError("the condition was not met in 5 simulated seconds")


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_multi_cell_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    # A Violation, an assertion of the machine, or a move's digests. In some runs the machine crashes first.
    checks = (AssertionError, DamagedStateError)
    assert search(f"cells: {mutant.name}", MUTANT_SEEDS, lambda seed: isinstance(run(seed).failure, checks))
