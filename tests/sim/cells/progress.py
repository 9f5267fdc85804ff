"""Invariant 9: the random workload and its moves finish while links between cells stay cut or thin."""

from __future__ import annotations

import asyncio
from itertools import combinations

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, TunnelRequest
from kvraft.node.cells import courier, host
from tests.sim.cells.clients import Clients
from tests.sim.cells.cluster import Node, World
from tests.sim.cells.mail import Mail
from tests.sim.cells.nemesis import Operator
from tests.sim.cells.network import Network
from tests.sim.cells.sessions import Sessions
from tests.sim.cells.simulation import come_to_rest
from tests.sim.history import Violation

SERVED_S = 10


async def story(world: World, mail: Mail) -> None:
    """The faults never end, and the cluster must come to rest despite them."""
    network, chance = Network(world), world.chance
    clients, operator, sessions = Clients(world, mail), Operator(world), Sessions(world)
    world.observers.append(sessions)
    await clients.set_up()
    await operator.add_cells()
    tasks = [world.spawn(each) for each in (clients.run(), clients.register(), operator.keep_moving())]
    await asyncio.sleep(chance.uniform(1, 3))
    for number, pair in enumerate(combinations(world.cells, 2)):
        one, other = chance.sample(pair, 2)
        fault = ("partial partition", "one-way partition", "thin link")[(world.seed + number) % 3]
        world.note(fault, f"{one.cell_id} to {other.cell_id}")
        if fault == "thin link":
            network.throttle(one.cell_id, other.cell_id, 125_000)
        elif fault == "one-way partition":
            network.block(one.cell_id, other.leader)
        else:
            network.separate(one.leader, other.leader)
    callers = [
        (node, to) for cell in world.cells for node in cell.nodes for to in world.cells if to is not cell
    ]
    await asyncio.gather(*(_keep_calling(node, to.cell_id) for node, to in callers))
    for task in tasks:
        task.cancel()
    await come_to_rest(world, mail, clients, sessions)


async def _keep_calling(node: Node, cell_id: int) -> None:
    """A read, a write and a tunnel to the leader must all succeed within `SERVED_S`, and from then on."""
    cells, served = node.cells, 0
    due_s = cells.now_s() + SERVED_S
    while served < 3:
        try:
            await cells.read_rows(cell_id, ReadRowsRequest())
            await host.apply_all(cells, cell_id, [courier._probe(0, 0)])
            (await cells.links.tunnel(cell_id, TunnelRequest(opening={"needs_leader": True}))).close()
        except RequestError as error:
            if served:
                raise Violation(f"9: a call from cell {cells.cell_id} fails again: {error}") from None
        else:
            served, due_s = served + 1, due_s + SERVED_S
        if cells.now_s() > due_s:
            raise Violation(f"9: cell {cell_id} does not serve cell {cells.cell_id} within {SERVED_S} s")
        await asyncio.sleep(1)
