"""Clients that write keys with deadlines. They share the keys, so that their commands conflict."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import RegisterClientResult
from kvraft.v1 import kv_pb2
from tests.sim.clients import KEYS
from tests.sim.leases import commands
from tests.sim.leases.asks import Desk
from tests.sim.leases.story import Ask, Story
from tests.sim.timeline import SECOND_US

if TYPE_CHECKING:
    from tests.sim.host import World

TOTAL = b"total"
"""A permanent counter, which only deduplicated increments change."""
LONG_TTL_MS = 3_600_000
"""Outlasts a run, whatever its clocks do."""
TTLS_MS = (1, 60, 250, 600, 1_000, 1_500, 3_000, LONG_TTL_MS)
_CYCLE_US, _LULL_US = 4 * SECOND_US, SECOND_US
"""Each cycle ends with a lull without writes, in which replicated time stands still."""
_COUNTER_MAX = (1 << 63) - 1


class Writer:
    """Sends one write at a time. A third of them have neither a request ID nor an idempotency key."""

    def __init__(self, world: World, story: Story, chance: random.Random, pace_us: int) -> None:
        self.is_stopped = False
        self._world, self._story, self._chance, self._pace_us = world, story, chance, pace_us
        self._desk = Desk(world, story, chance)
        self._client_id = self._sequence = self._revision = 0
        self._key = KEYS[0]
        """The key of the last write, whose response had `_revision`."""
        self._desk.ask("register", commands.register(), self._ended)

    def _ended(self, ask: Ask) -> None:
        if ask.answer is not None:
            self._revision = ask.answer.revision
            if isinstance(ask.answer.result, RegisterClientResult):
                self._client_id = ask.answer.result.client_id
        timeline = self._world.timeline
        delay_us = 1 + int(self._chance.expovariate(1 / self._pace_us))
        if (timeline.now_us + delay_us) % _CYCLE_US > _CYCLE_US - _LULL_US:
            delay_us += _LULL_US
        timeline.after(delay_us, self._write)

    def _write(self) -> None:
        if self.is_stopped:
            return
        chance = self._chance
        adds_to_total = chance.random() < 0.25
        if adds_to_total:
            command = Command(increment={"key": TOTAL, "delta": chance.randrange(1, 1_000)})
        else:
            command = self._command()
        if adds_to_total or chance.random() < 0.6:
            if self._client_id and chance.random() < 0.5:
                self._sequence += 1
                command.client_id, command.sequence = self._client_id, self._sequence
                command.first_unacknowledged = self._sequence
            else:
                command.idempotency_key = b"%016d" % len(self._story.asks)
        self._desk.ask(command.WhichOneof("command"), command, self._ended)

    def _command(self) -> Command:
        chance, last_key = self._chance, self._key
        key = self._key = chance.choice(KEYS)
        match chance.choice(("put", "put", "touch", "increment", "swap", "batch", "txn", "delete", "clear")):
            case "put":
                return Command(put=self._put(key) | {"return_previous": True})
            case "touch":
                return Command(touch={"key": key, "ttl_ms": chance.choice(TTLS_MS)})
            case "increment":
                delta, ttl_ms = chance.choice((1, 1, -7)), chance.choice((0, *TTLS_MS))
                return Command(increment={"key": key, "delta": delta, "ttl_ms": ttl_ms})
            case "swap":
                expected = chance.choice((0, self._revision))
                return Command(compare_and_set=self._put(last_key) | {"expected_revision": expected})
            case "batch":
                return self._batch([self._put(each) for each in chance.choices(KEYS, k=3)])
            case "txn":
                return self._txn(key)
            case "delete":
                return commands.delete(key)
            case _:
                return Command(delete_range={"start": key, "end": b"l", "limit": chance.choice((1, 2))})

    def _put(self, key: bytes) -> dict[str, Any]:
        """Returns the fields that all kinds of put share."""
        chance = self._chance
        value = chance.choice((b"%d" % len(self._story.asks), b"%d" % _COUNTER_MAX, b"text"))
        if chance.random() < 0.25:
            return {"key": key, "value": value, "keep_expiry": True}
        return {"key": key, "value": value, "ttl_ms": chance.choice((0, *TTLS_MS))}

    def _batch(self, puts: list[dict[str, Any]]) -> Command:
        columns = {
            "keys": [put["key"] for put in puts],
            "values": [put["value"] for put in puts],
            "ttls_ms": [put.get("ttl_ms", 0) for put in puts],
            "keep_expiry": [position for position, put in enumerate(puts) if "keep_expiry" in put],
        }
        return Command(batch_write=columns)

    def _txn(self, key: bytes) -> Command:
        """Returns a transaction that branches on whether a key exists."""
        reads = [{"get": {"key": key}}, {"range": {"start": KEYS[0], "end": b"l", "limit": 2}}]
        success, failure = (
            [{"put": self._put(each)} for each in self._chance.choices(KEYS, k=2)] for _ in range(2)
        )
        compare = {"start": key, "relation": kv_pb2.Compare.RELATION_EQUAL, "exists": True}
        return Command(txn={"compares": [compare], "success": reads + success, "failure": failure + reads})
