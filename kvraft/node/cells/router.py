"""Sends each command of a write to the cell that owns it, and repeats it until that cell has applied it.

Repeating is safe in any cell and across a move: a send is deduplicated by its message ID, and every other
command by a `shard_key`, which is derived from the request ID. Both records move with the shard. The commands
for cell 0 are applied first, under the request ID itself.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import plain, shards
from kvraft.machine.cells import directory, earlier_keys, routing
from kvraft.machine.machine import read_memory
from kvraft.machine.results import Answer, Failed, ListResult, UserDataResult
from kvraft.machine.users import commands
from kvraft.node.cells.host import Host
from kvraft.node.cells.remote_rows import RemoteRows
from kvraft.node.cells.retry import Retries, RetryHost, in_doubt
from kvraft.node.refusals import request_error
from kvraft.v1 import push_pb2

_ELSEWHERE = (Reason.SHARD_MOVED, Reason.SHARD_MOVING)


class RoutingHost(Host, RetryHost, Protocol):
    """A node that accepts clients' writes."""

    proxied: Counter[str]

    def random_key(self) -> bytes:
        """Returns 16 random bytes."""
        ...

    async def together(self, calls: Sequence[Callable[[], Awaitable[None]]]) -> None:
        """Runs calls concurrently."""
        ...


def has_moved(answer: Answer) -> bool:
    """Returns whether a command, or one in its list, was refused because another cell owns it."""
    parts = answer.result.answers if isinstance(answer.result, ListResult) else (answer,)
    return any(isinstance(each.result, Failed) and each.result.reason in _ELSEWHERE for each in parts)


def is_numbered_and_moved(data: bytes, answer: Answer) -> bool:
    """Returns whether a request that was proposed just before the cluster became sharded must be routed."""
    command = Command.FromString(data)
    return bool(command.client_id or command.idempotency_key) and has_moved(answer)


async def route(host: RoutingHost, data: bytes, *, grows_state: bool, work: int = 0) -> Answer:
    """Applies an encoded `Command` in the cells that own its parts. Raises RequestError."""
    return await _Write(host, data, grows_state, work).run()


class _Write:
    def __init__(self, host: RoutingHost, data: bytes, grows_state: bool, work: int) -> None:
        self._host = host
        self._data = data
        self._grows_state = grows_state
        self._command = command = Command.FromString(data)
        self._is_list = command.HasField("list")
        self._parts = list(command.list.commands) if self._is_list else [command]
        self._work = work / len(self._parts)
        self._prepared: dict[int, Command] = {}
        self._shards: list[int | None] = []
        for at, scanned in enumerate(plain.of_command(data, len(self._parts))):
            if self._is_list and isinstance(scanned, plain.Outgoing):  # needs no key and no foreign rows
                self._prepared[at] = self._parts[at]
                self._shards.append(shard_of(scanned.user_id))
            else:
                self._shards.append(routing.shard_of_command(self._parts[at]))
        self._has_id = bool(command.client_id or command.idempotency_key)
        self._answers: dict[int, Answer] = {}
        self._errors: dict[int, RequestError] = {}
        """Of the commands without an answer, the last error."""
        self._in_doubt: set[int] = set()

    async def run(self) -> Answer:
        host, routed = (
            self._host,
            [at for at, shard in enumerate(self._shards) if shard not in (None, shards.HOME)],
        )
        if not routed and not self._has_id and shards.HOME not in self._shards:
            return await host.propose(host.cell_id, self._data, grows_state=self._grows_state)
        if len(routed) < len(self._parts) or self._may_have_answer():
            answer = await self._at_home(has_routed=bool(routed))
            if not has_moved(answer):
                return answer
            answers = answer.result.answers if isinstance(answer.result, ListResult) else (answer,)
            self._answers = {at: each for at, each in enumerate(answers) if not has_moved(each)}
        await self._in_shards([at for at in routed if at not in self._answers])
        return self._result()

    def _may_have_answer(self) -> bool:
        """Returns whether cell 0 may have applied this request before the cluster was sharded."""
        command, state = self._command, self._host.state
        if not self._has_id or len(self._prepared) == len(self._parts):
            return False
        if all(part.user_data.HasField("send_message") for part in self._parts):
            return False
        cell = shards.cell(state)
        assert cell is not None, "only a cell routes"
        if command.client_id:
            return command.client_id < cell.since_revision
        return earlier_keys.are_remembered(state, read_memory(state)[1]) and earlier_keys.may_contain(
            state, command.principal, command.idempotency_key
        )

    async def _at_home(self, *, has_routed: bool) -> Answer:
        data, is_repeatable = self._data, self._has_id or has_routed
        if has_routed and not self._has_id:
            # Cell 0 applies no user data under a request ID.
            self._command.idempotency_key = self._host.random_key()
            data = self._command.SerializeToString()

        async def attempt() -> Answer:
            self._host.proxied["write"] += self._host.cell_id != 0
            return await self._host.propose(0, data, grows_state=self._grows_state)

        if self._host.cell_id == 0:
            return await attempt()
        return await Retries(self._host).run(attempt, is_idempotent=is_repeatable)

    async def _in_shards(self, pending: list[int]) -> None:
        host, retries = self._host, Retries(self._host)
        for at in pending:
            if self._shards[at] == shards.FEED:
                await self._in_feeds(at)
        pending = [at for at in pending if self._shards[at] != shards.FEED]
        while pending:
            owners, by_cell = host.shard_map().owners, dict[int, list[int]]()
            for at in pending:
                by_cell.setdefault(owners[self._shards[at] or 0], []).append(at)
            retried: list[int] = []
            await host.together(
                [self._attempt_of(cell_id, each, retried, retries) for cell_id, each in by_cell.items()]
            )
            pending = sorted(retried)

    def _attempt_of(
        self, cell_id: int, positions: list[int], retried: list[int], retries: Retries
    ) -> Callable[[], Awaitable[None]]:
        async def back_off(failed: list[int], error: RequestError) -> None:
            if error.applied == "unknown":
                self._in_doubt.update(failed)
            try:
                await retries.back_off(error)
                retried.extend(failed)
            except RequestError as final:
                self._errors.update(dict.fromkeys(failed, final))

        async def attempt() -> None:
            try:
                answers = await self._propose(cell_id, positions)
            except RequestError as error:
                await back_off(positions, error)
                return
            moved = []
            for at, answer in zip(positions, answers, strict=True):
                if has_moved(answer):
                    moved.append(at)
                elif isinstance(answer.result, Failed) and answer.result.reason is Reason.TOO_MUCH_WORK:
                    retried.append(at)
                else:
                    self._answers[at] = answer
            if moved:
                await back_off(moved, RequestError.of(Reason.SHARD_MOVED))

        return attempt

    async def _propose(self, cell_id: int, positions: list[int]) -> Sequence[Answer]:
        await self._prepare([at for at in positions if at not in self._prepared])
        return await self._propose_parts(cell_id, [self._prepared[at] for at in positions])

    async def _propose_parts(self, cell_id: int, parts: list[Command]) -> Sequence[Answer]:
        command = self._command
        listed = Command(
            principal=command.principal,
            is_operator=command.is_operator,
            rights_revision=command.rights_revision,
        )
        listed.list.commands.extend(parts)
        self._host.proxied["write"] += cell_id != self._host.cell_id
        answer = await self._host.propose(
            cell_id,
            listed.SerializeToString(),
            grows_state=self._grows_state,
            work=int(self._work * len(parts)),
        )
        if isinstance(answer.result, Failed):
            raise request_error(answer.result)
        assert isinstance(answer.result, ListResult), answer
        return answer.result.answers

    async def _prepare(self, positions: list[int]) -> None:
        """Adds the shard key and the foreign rows to each command."""
        rows = RemoteRows(self._host, is_fresh=False)
        for at in positions:
            part = self._parts[at] if self._is_list else Command(user_data=self._command.user_data)
            if not part.user_data.HasField("send_message"):
                part.shard_key = self._shard_key(at)
            if (reads := commands.reads_of(part.user_data)) is not None:
                await rows.run(reads)
                for key, row in rows.used.items():
                    part.foreign_rows.add(key=key, value=row)
            self._prepared[at] = part

    def _shard_key(self, position: int) -> bytes:
        command = self._command
        if not self._has_id:
            return self._host.random_key()
        name = command.principal.encode()
        request_id = b"%d %d %d %d %b%b" % (
            position,
            command.client_id,
            command.sequence,
            len(name),
            name,
            command.idempotency_key,
        )
        return hashlib.sha256(request_id).digest()[:16]

    async def _in_feeds(self, at: int) -> None:
        """Each cell has its own push feed. A lease comes from the first that has entries."""
        user_data, shard_map = self._parts[at].user_data, self._host.shard_map()
        part, kind = Command(user_data=user_data), user_data.WhichOneof("command") or ""
        is_lease = user_data.HasField("lease_push_entries")
        if is_lease:
            cell_ids = [cell.cell_id for cell in directory.live_cells(shard_map)]
            first = self._host.random_key()[0] % len(cell_ids)
            cell_ids = cell_ids[first:] + cell_ids[:first]
        else:
            results = user_data.acknowledge_push_entries.results
            cell_ids = sorted({shard_map.owners[shard_of(each.user_id)] for each in results})
        acknowledged = 0
        for cell_id in cell_ids:
            try:
                (answer,) = await self._propose_parts(cell_id, [part])
            except RequestError as error:
                self._errors[at] = error  # its entries return when their lease ends
                if error.applied == "unknown":
                    self._in_doubt.add(at)
                continue
            self._answers[at] = answer
            response = answer.result.response if isinstance(answer.result, UserDataResult) else None
            if isinstance(response, push_pb2.AcknowledgePushEntriesResponse):
                acknowledged += response.acknowledged
                total = push_pb2.AcknowledgePushEntriesResponse(acknowledged=acknowledged)
                self._answers[at] = Answer(answer.revision, UserDataResult(kind, total))
            elif not isinstance(response, push_pb2.LeasePushEntriesResponse) or response.entries:
                return

    def _result(self) -> Answer:
        failures = {at: self._failure(at) for at in range(len(self._parts)) if at not in self._answers}
        if not self._answers:
            raise max(failures.values(), key=lambda error: error.applied == "unknown")
        if not self._is_list:
            return self._answers[0]
        revision = max(answer.revision for answer in self._answers.values())
        for at, error in failures.items():
            self._answers[at] = Answer(revision, Failed(error.reason))
        return Answer(revision, ListResult(tuple(self._answers[at] for at in range(len(self._parts)))))

    def _failure(self, at: int) -> RequestError:
        return in_doubt(self._errors[at]) if at in self._in_doubt else self._errors[at]
