"""`kvraft demo --cells`: a secured cluster grows from one cell to four while users chat and leaders die."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

from kvraft.api.shards import SHARDS
from kvraft.client import Client, ShardMap, ShardMove
from kvraft.demo.conversations import Conversations
from kvraft.demo.nodes import NODES, PATIENCE_S, Nodes
from kvraft.demo.screen import Screen
from kvraft.local.auth import LocalAuth
from kvraft.local.cells import even_moves, loopback_cells
from kvraft.local.certs import LocalCertificates

CELLS = 4
USERS = [f"user{number}" for number in range(24)]
GROUPS = {f"group{number}": USERS[number::6] for number in range(6)}
_PAUSE_S = 0.25
_MOVES_S = 300.0


class Growth:
    """The cells and the script."""

    def __init__(self, screen: Screen, directory: Path) -> None:
        self._screen = screen
        self._members = loopback_cells(CELLS, NODES)
        certificates = LocalCertificates(directory / "certs", range(1, CELLS * NODES + 1))
        self._tls = certificates.caller
        self._auth = LocalAuth(directory, certificates)
        self._cells = [
            Nodes(directory, members, cell=cell, certificates=certificates, admin_tls=self._auth.admin_tls)
            for cell, members in enumerate(self._members)
        ]

    def stop(self) -> None:
        """Stops all nodes."""
        for nodes in self._cells:
            nodes.stop()

    async def play(self) -> None:
        """Runs the script. Raises KvraftError, NodesError or TimeoutError, possibly in a group."""
        screen, endpoints = self._screen, self._cells[0].endpoints
        screen.scene("One cell of 3 nodes, with mTLS and RBAC")
        await self._start(0)
        await asyncio.to_thread(self._auth.provision, endpoints, timeout_s=PATIENCE_S)
        async with (
            Client(endpoints, tls=self._auth.admin_tls, timeout_s=PATIENCE_S) as admin,
            Client(endpoints, tls=self._tls, token=self._auth.service_token, timeout_s=PATIENCE_S) as service,
        ):
            chat = Conversations(service, USERS, GROUPS, pause_s=_PAUSE_S)
            async with chat.running(PATIENCE_S):
                screen.narrate(f"{len(USERS)} users in {len(GROUPS)} groups send and receive from now on.")
                await chat.more(100)
                screen.scene("A second cell; the destination's leader is killed during a move")
                await self._grow(admin, 1, victim=1)
                await chat.more(100)
                screen.scene("A third cell; the source's leader is killed during a move")
                await self._grow(admin, 2, victim=1)
                await chat.more(100)
                screen.scene("A fourth cell; the leader of cell 0 is killed during a move")
                shard_map = await self._grow(admin, 3, victim=0)
                await chat.more(100)
            await self._check(chat, shard_map)

    async def _start(self, cell: int) -> None:
        nodes = self._cells[cell]
        for node_id in nodes.node_ids:
            nodes.start(node_id)
        self._screen.narrate(f"Cell {cell} elected node {(await nodes.ready()).header.member_id}.")

    async def _grow(self, admin: Client, cell: int, *, victim: int) -> ShardMap:
        await self._start(cell)
        peers = [member.peer_address for member in self._members[cell].values()]
        shard_map = await admin.cells.add(cell, peers)
        nodes = self._cells[victim]
        leader = (await nodes.leader()).header.member_id
        # Each new cell also takes the shares of later cells, so that cell 0 is a party only at first.
        moves = even_moves(shard_map.owners, [min(each, cell) for each in range(CELLS)])
        await asyncio.gather(*(admin.cells.move(first, to, count) for first, count, to in moves))
        shard_map = await admin.cells.shard_map()
        nodes.kill(leader)
        self._screen.promise(
            f"node {leader}, the leader of cell {victim}, is killed with "
            f"{_described(shard_map.moves)} in progress",
            kept=bool(shard_map.moves),
        )
        await nodes.leader()
        nodes.start(leader)
        shard_map = await admin.cells.wait_for_moves(_MOVES_S)
        counts = ", ".join(str(len(shard_map.shards_of(each))) for each in range(cell + 1))
        self._screen.narrate(f"The moves are complete. Shards per cell: {counts}.")
        return shard_map

    async def _check(self, chat: Conversations, shard_map: ShardMap) -> None:
        screen, total = self._screen, chat.tally()
        screen.scene("Verification")
        numbers = (
            chat.sent,
            total.accepted,
            total.delivered,
            total.lost,
            total.duplicated,
            total.out_of_order,
        )
        screen.table(
            ("", "sent", "expected", "delivered", "lost", "duplicated", "reordered"),
            [("all", *(f"{number:,}" for number in numbers))],
        )
        screen.promise("no message was lost, duplicated, reordered or misdelivered", kept=total.is_exact)
        screen.promise("all members of a group saw the same order", kept=not chat.groups_in_disorder())
        is_even = all(len(shard_map.shards_of(cell)) == SHARDS // CELLS for cell in range(CELLS))
        screen.promise(f"each cell owns {SHARDS // CELLS} shards", kept=is_even)
        digests = [set((await nodes.digests()).values()) for nodes in self._cells]
        screen.promise(
            "the nodes of each cell have equal states", kept=all(len(each) == 1 for each in digests)
        )


def _described(moves: Sequence[ShardMove]) -> str:
    if not moves:
        return "no move"
    return f"{len(moves)} moves from cell {moves[0].source} to cell {moves[0].destination}"
