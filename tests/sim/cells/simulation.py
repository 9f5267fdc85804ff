"""One run: an unsharded cluster grows into cells under load, suffers faults, and must then come to rest."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from hashlib import sha256
from itertools import cycle
from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.machine import gaps, lease_commands, machine, work
from kvraft.machine.cells import moves
from kvraft.machine.users.accounts import gateway_leases
from kvraft.machine.users.core import outbox
from kvraft.machine.users.history import retention
from kvraft.node.cells import courier, frames, leading, mover, references
from kvraft.rpc.cluster import cell_service
from tests.sim.cells import at_rest
from tests.sim.cells.clients import Clients
from tests.sim.cells.cluster import World
from tests.sim.cells.mail import Mail
from tests.sim.cells.nemesis import Nemesis, Operator
from tests.sim.cells.ownership import Ownership
from tests.sim.cells.sessions import GATEWAY_TTL_MS, Sessions
from tests.sim.cells.virtual_loop import VirtualLoop
from tests.sim.chat.packing import pack_eagerly
from tests.sim.history import Violation

FAULTS_S = 12
REST_S_MAX = 30
_LATE_S = 5
"""Longer than any call is delayed."""

Story = Callable[[World, Mail], Coroutine]


@dataclass
class Result:
    """What a run did and found."""

    seed: int
    events: Counter[str]
    digest: str
    """Of the logs of all cells."""
    failure: BaseException | None


def run(seed: int, show: Callable[[str], None] | None = None, story: Story | None = None) -> Result:
    """Runs a seed. `show` receives a trace, and `story` replaces the random faults and workload."""
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=VirtualLoop) as runner:
        # An empty context, because other tests leave their caller in this thread's.
        return runner.run(_run(seed, show, story or under_faults, patch), context=Context())


async def _run(
    seed: int, show: Callable[[str], None] | None, story: Story, patch: pytest.MonkeyPatch
) -> Result:
    if seed % 4 == 3:  # most erasures and removals from queues then take several commands
        patch.setattr(machine, "COMMAND_WORK_MAX", 20)
        patch.setattr(work, "BACKGROUND_WORK_MAX", 60)
    world = World(seed, show, is_new=seed % 2 == 0)
    world.loop.set_exception_handler(
        lambda _, context: world.fail(context.get("exception") or AssertionError(context["message"]))
    )
    has_small_outbox = seed % 4 == 0
    _shrink_limits(world, patch, has_small_outbox=has_small_outbox)
    mail = Mail(world, drops_receipts=has_small_outbox)
    world.observers += Ownership(world), mail
    await asyncio.wait((world.spawn(story(world, mail)), world.failure), return_when=asyncio.FIRST_COMPLETED)
    await asyncio.sleep(0)
    digest = sha256(b"".join(data for cell in world.cells for data, _ in cell.log)).hexdigest()
    return Result(seed, world.events, digest, world.failure.result() if world.failure.done() else None)


def _shrink_limits(world: World, patch: pytest.MonkeyPatch, *, has_small_outbox: bool) -> None:
    """Makes a short run need several chunks, rounds, sweeps and batches."""
    chance = world.chance
    patch.setattr(mover, "CHUNK_ROWS", chance.choice((25, 100)))
    pack_eagerly(patch)
    patch.setattr(gaps, "GAP_ROWS_MIN", 1)
    patch.setattr(mover, "FREEZE_ROWS_MAX", chance.choice((2, 50)))
    patch.setattr(moves, "SWEEP_WORK_MAX", chance.choice((40, 1_000)))
    patch.setattr(courier, "ENTRIES_MAX", chance.choice((4, 1_000)))
    patch.setattr(courier, "CHANNEL_ENTRIES_MAX", chance.choice((2, 200)))
    patch.setattr(frames, "WINDOW_ITEMS", chance.choice((0, 3, 1_000, 1_000)))
    patch.setattr(retention, "VIEW_CHECK_MS", 3_000)
    patch.setattr(gateway_leases, "GATEWAY_LEASE_TTL_MS", GATEWAY_TTL_MS)
    patch.setattr(lease_commands, "SESSIONS_AT_ONCE_MAX", chance.choice((1, 100)))
    if has_small_outbox:
        patch.setattr(outbox, "ENTRIES_MAX", 4)
    patch.setattr(cell_service, "secrets", SimpleNamespace(token_bytes=chance.randbytes))
    patch.setattr(leading, "_log", SimpleNamespace(warning=lambda event, **each: world.note(event, each)))


async def under_faults(world: World, mail: Mail, load: Callable[[Clients], Coroutine] = Clients.run) -> None:
    """The main story. `load` runs until the faults stop."""
    clients, operator, sessions = Clients(world, mail), Operator(world), Sessions(world)
    world.observers.append(sessions)
    world.spawn(sessions.watch_deadlines())
    await clients.set_up()
    tasks = [world.spawn(load(clients)), world.spawn(Nemesis(world).run())]
    await asyncio.sleep(world.chance.uniform(0, 1))
    await operator.add_cells()
    tasks += world.spawn(clients.register()), world.spawn(clients.renew()), world.spawn(operator.run())
    if world.seed % 5 == 0:
        tasks.append(world.spawn(_check_references(world)))
    for _ in range(FAULTS_S // 3):
        await asyncio.sleep(3)
        at_rest.check_state(world.chance.choice(world.cells))
    for task in tasks:
        task.cancel()
    world.note("faults stopped")
    await come_to_rest(world, mail, clients, sessions)


async def come_to_rest(world: World, mail: Mail, clients: Clients, sessions: Sessions) -> None:
    """Waits for all work to finish, and checks the final state. Raises Violation."""
    await asyncio.sleep(_LATE_S)
    with pytest.MonkeyPatch.context() as patch:
        for second in range(REST_S_MAX):
            unfinished = "a write has no response" if clients.in_flight else at_rest.unfinished(world)
            if not unfinished:
                at_rest.check(world, mail)
                sessions.check_at_rest()
                return
            if second == REST_S_MAX // 2:
                at_rest.confirm_at_once(patch)
            await asyncio.sleep(1)
    raise Violation(f"8: {REST_S_MAX} s after the last fault, {unfinished}")


async def _check_references(world: World) -> None:
    """Under load and faults, the comparison between cells must raise no false alarm."""
    for node in cycle(cell.nodes[0] for cell in world.cells):
        await asyncio.sleep(2)
        with suppress(RequestError):
            async for finding in references.check(node.cells):
                raise Violation(f"8: {finding}")
            world.note("references compared")


def summary(seed: int, story: Story | None = None) -> tuple[Counter[str], str]:
    """Returns a run's events and its failure. A worker process cannot import this from `__main__`."""
    result = run(seed, story=story)
    failure = " ".join(repr(result.failure).split())
    return result.events, f"seed {seed} failed: {failure[:500]}" if result.failure else ""
