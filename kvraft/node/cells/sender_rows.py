"""Prepares the direct sends that the leader of their sender's cell has accepted.

Such a send needs only this cell's revision, its sender's incarnation and, close to the quota, the size of
their history, as `foreign_rows` would attach them. The sends of all users share one linearizable read.
"""

from __future__ import annotations

from collections.abc import Callable

from kvraft.api.errors import RequestError
from kvraft.api.protowire import Writer
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import fields, shards
from kvraft.machine.users.core import outbox, user_incarnations
from kvraft.machine.users.history import fullness, history_rows, sizes
from kvraft.node.cells.frames import Frames
from kvraft.node.cells.host import RoutingHost
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.cells.parts import Part


class SenderRows:
    """The reads of one node."""

    def __init__(self, host: RoutingHost, node: LocalNode, frames: Frames) -> None:
        self._host, self._frames = host, frames
        self._node = node
        self._waiting: list[Callable[[RequestError | None], None]] = []

    def when_fresh(self, on_fresh: Callable[[RequestError | None], None]) -> None:
        """Calls back when `attach` may read the state, or with the error of the read."""
        self._waiting.append(on_fresh)
        if len(self._waiting) == 1:
            self._host.spawn(self._read())

    async def _read(self) -> None:
        # Later sends need another read, because this one's index may predate their arrival.
        waiting, self._waiting = self._waiting, []
        try:
            await self._node.fresh()
            failure = self._node.refusal
        except RequestError as error:
            failure = error
        for on_fresh in waiting:
            on_fresh(failure)

    def attach(self, part: Part) -> bool:
        """Sets `Part.foreign`. Returns False if the sender has moved, or has effects that must go first."""
        state, sender = self._node.state, shards.of_owner(part.sender_id)
        if not self._host.serves_shard(sender):
            return False
        if not outbox.is_empty(state, sender, part.shard):
            # As for a quick reply: its sender's last effects are on their way, but not confirmed.
            stream = self._frames.streams.get(self._host.shard_map().owners[part.shard])
            part.after_seq = 0 if stream is None else stream.channels.get((sender, part.shard), 0)
            if not part.after_seq:
                return False
        writer, key = Writer(), user_incarnations.key(part.sender_id)
        writer.integer(fields.Command_foreign_revision, self._node.revision)
        if (row := state.get(key)) is not None:
            writer.fields(Command(foreign_rows=[{"key": key, "value": row}]).SerializeToString())
        log = history_rows.direct(part.sender_id, part.owner_id)
        if fullness.is_nearly_full(state, self._host.feature_level, log):
            key = sizes.usage_key(log.owner)
            writer.fields(Command(foreign_rows=[{"key": key, "value": state.get(key)}]).SerializeToString())
        part.foreign = writer.take()
        return True
