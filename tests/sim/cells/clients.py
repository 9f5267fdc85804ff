"""Clients that write and read through any node, and retry at any other."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import shards
from kvraft.machine.cells import routing
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.queues import queues
from kvraft.node.cells import request_ids
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions, Order
from kvraft.node.cells.router import has_moved
from tests.sim.cells.cluster import Node, World
from tests.sim.cells.mail import Mail, parts_of
from tests.sim.cells.workload import DEVICES, GATEWAY_LEASE_IDS, STEADY, Workload
from tests.sim.history import Violation

WRITES_PER_S, READS_PER_S = 20, 20
_DEADLINE_S, _PARTIAL_AFTER_S = 6.0, 1.5
_STREAMS = 3
"""Of each node."""


class Clients:
    """Writes are concurrent. Most have a request ID or an idempotency key, and are retried."""

    def __init__(self, world: World, mail: Mail) -> None:
        self._world, self._chance, self._mail = world, world.chance, mail
        self._workload = Workload(world.chance, world.cells[0].time_ms)
        self._client_ids: list[int] = []
        self._sequence = 0
        self._streams = defaultdict(Order)
        self.in_flight = 0

    async def set_up(self) -> None:
        await self.write(self._workload.setup())
        await self.register()

    async def register(self) -> None:
        self._sequence += 1
        command = Command(register_client={}, idempotency_key=b"%16d" % self._sequence)
        answer = await self._attempt(command)
        while isinstance(answer, RequestError):
            answer = await self._attempt(command)
        self._client_ids.append(answer.result.client_id)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._chance.expovariate(WRITES_PER_S + READS_PER_S))
            is_read = self._chance.random() < READS_PER_S / (WRITES_PER_S + READS_PER_S)
            self._world.spawn(self._read() if is_read else self.write(self._workload.next()))

    async def renew(self) -> None:
        """Renews the gateway leases so rarely that they expire in some cells."""
        while True:
            await asyncio.sleep(self._chance.uniform(0, 1))
            renewal = {"lease_id": self._chance.choice(GATEWAY_LEASE_IDS)}
            self._world.spawn(self._attempt(Command(user_data={"renew_gateway_lease": renewal})))

    async def write(self, parts: list[Command]) -> None:
        chance, command = self._chance, Command()
        if len(parts) > 1:
            command.list.commands.extend(parts)
        else:
            command.CopyFrom(parts[0])
        self._sequence += 1
        # Cell 0 applies its own commands again if a call without an ID is duplicated.
        has_id = chance.random() < 0.85 or routing.shard_of_command(command) == shards.HOME
        if command.user_data.HasField("send_message"):  # as end users send, so that it takes the short path
            has_id = chance.random() < 0.3
        if has_id and self._client_ids and chance.random() < 0.5:
            command.client_id, command.sequence = chance.choice(self._client_ids), self._sequence
        elif has_id:
            command.idempotency_key = b"%16d" % self._sequence
        self.in_flight += 1
        in_doubt = set()
        while True:
            answer = await self._attempt(command)
            if has_id and isinstance(answer, Answer) and has_moved(answer):
                raise Violation(f"5: every retry of {command} would return {answer}")
            outcomes = _outcomes(answer, len(parts))
            in_doubt.update(at for at, each in enumerate(outcomes) if each == "unknown")
            for at, (part, outcome) in enumerate(zip(parts, outcomes, strict=True)):
                if isinstance(outcome, Answer):
                    self._mail.returned(part, outcome)
                    self._workload.note(part, outcome)
                    in_doubt.add(at)
            is_answered = all(isinstance(each, Answer) for each in outcomes)
            if not has_id or chance.random() < (0.85 if is_answered else 0.1):
                break
            self._world.note("retry after a response" if is_answered else "retry after an error")
            await asyncio.sleep(chance.uniform(0, 1))
        for at, part in enumerate(parts):
            if at not in in_doubt:
                self._mail.refused(part)
        self.in_flight -= 1

    async def _attempt(self, command: Command) -> Answer | RequestError:
        done = self._world.loop.create_future()
        node, sender_id = self._world.any_node(), command.user_data.send_message.message.sender_id
        if sender_id and self._chance.random() < 0.5:
            node = self._world.cells[node.cells.owner_of(sender_id)].leader
        options = self._options(node, command)
        node.write(
            command.SerializeToString(), lambda each: done.done() or done.set_result(each), options=options
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(_DEADLINE_S):
                return await done
        return errors.outcome_unknown("the node was killed")

    def _options(self, node: Node, command: Command) -> ListOptions:
        """Chooses one of the routes by which such a write reaches a node's router."""
        stream = self._streams[node.cells, self._chance.randrange(_STREAMS)]
        routes = [ListOptions(stream)]  # of a pipeline or a device
        if not command.HasField("list"):
            routes.append(DEFAULT_OPTIONS)  # a unary call
        else:
            routes.append(ListOptions(stream, on_progress=_ignore))  # a pipeline with interim results
            is_batch = all(each.user_data.HasField("send_message") for each in command.list.commands)
            routes.append(ListOptions(partial_after_s=_PARTIAL_AFTER_S) if is_batch else routes[0])
            if not request_ids.has_id(command):
                routes += [ListOptions(is_unordered=True, on_progress=_ignore)] * 3  # merged unary calls
        return self._chance.choice(routes)

    async def _read(self) -> None:
        """Reads a queue and its session linearizably."""
        node, device = self._world.any_node(), self._chance.choice(DEVICES)
        least = self._mail.last_seqs.get(device, 0)
        with suppress(RequestError):
            await node.fresh()
            queue, session = await node.cells.read(
                lambda state: (queues.find(state, *device), sessions.find(state, *device))
            )
            if device[0] in STEADY and queue.next_seq <= least:
                raise Violation(f"1: a read of {device} ends at {queue.next_seq - 1}, before message {least}")
            self._world.note("read")
            self._workload.note_queue(device, queue.next_seq - 1, session.epoch if session else 0)


def _ignore(_outcomes: object) -> None:
    """The response repeats the interim results."""


def _outcomes(answer: Answer | RequestError, count: int) -> list[Answer | str]:
    """Returns the result of each command or, if it may be retried, whether it was applied."""
    if isinstance(answer, RequestError):
        return [answer.applied] * count
    if count > 1 and not isinstance(answer.result, ListResult):
        if answer.result.reason is not Reason.ANSWER_ERASED:
            raise Violation(f"5: a list was answered with {answer}")
        return [answer] * count
    return [each.result.reason.applied if _is_transient(each) else each for each in parts_of(answer)]


def _is_transient(answer: Answer) -> bool:
    names = "ERASURE_IN_PROGRESS", "NO_LEADER", "NO_SPACE", "OUTCOME_UNKNOWN", "SHARD_MOVED", "SHARD_MOVING"
    return isinstance(answer.result, Failed) and answer.result.reason.name in names
