"""Attaches to commands the rows that they read in other shards (`kvraft.machine.cells.foreign`).

The rows of all commands are fetched together, with one call for each cell and round. The commands that need a
slow or failing cell continue apart from the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.machine import shards
from kvraft.machine.cells.foreign import without_content
from kvraft.machine.users.changes import recording
from kvraft.machine.users.commands import declaration_of, reads_of
from kvraft.node.cells import remote_rows, urgent
from kvraft.node.cells.host import RoutingHost
from kvraft.node.cells.parts import Part
from kvraft.node.cells.retry import STALL_S, Retries
from kvraft.storage.interfaces import StateReader

STEP_LOOKUPS_MAX = 4_000
"""After this many lookups, about 20 ms, a round's other commands continue in the event loop's next
iteration."""

_Wanted = tuple[Part, Callable[[StateReader], object]]
_Lacking = tuple[_Wanted, list[int]]
"""A command, and the cells from which it lacks rows."""


class ForeignRows:
    """The reads of one write."""

    def __init__(
        self,
        host: RoutingHost,
        retries: Retries,
        on_attached: Callable[[list[Part]], None],
        on_failed: Callable[[list[Part], RequestError, int], None],
    ) -> None:
        """Each command is passed to one of the callbacks. `on_failed` also receives the cell that failed."""
        self._host = host
        self._retries = retries
        self._on_attached = on_attached
        self._on_failed = on_failed
        self._rows = remote_rows.RemoteRows(host, is_fresh=False)
        self._errors: dict[asyncio.Task[None], RequestError] = {}

    async def attach(self, parts: Sequence[Part], *, is_repeated: bool = False) -> None:
        """Reads the commands' foreign rows, and passes each command to a callback, possibly after returning.
        `is_repeated`: the effects that they follow have already been delivered."""
        reads = [(part, reads_of(part.command.user_data)) for part in parts]
        replies = {part: None for part, read in reads if read is None and follows_events(self._host, part)}
        self._on_attached([part for part, read in reads if read is None and part not in replies])
        wanted = [(part, read if is_repeated else _with_backlog(part, read)) for part, read in reads if read]
        # Large rows take more rounds, because a response is limited.
        reading = self._attach_or_fetch(wanted, remote_rows.ROUNDS_MAX + len(parts))
        await (asyncio.gather(reading, self._follow_events(list(replies))) if replies else reading)

    async def _follow_events(self, parts: list[Part]) -> None:
        """Delivers the effects that sends must follow (`follows_events`), if their cells are available."""

        def read(state: StateReader) -> list[urgent.Backlog]:
            senders = (shard_of(part.command.user_data.send_message.message.sender_id) for part in parts)
            return [
                urgent.backlog(state, each, [part.shard]) for each, part in zip(senders, parts, strict=True)
            ]

        async def follow(part: Part, backlog: urgent.Backlog) -> None:
            await urgent.deliver(self._host, backlog, self._retries)
            self._on_attached([part])

        backlogs = await remote_rows.RemoteRows(self._host, is_fresh=False).run(read, is_optional=True)
        self._on_attached([part for part, backlog in zip(parts, backlogs, strict=True) if not backlog])
        for part, backlog in zip(parts, backlogs, strict=True):
            if backlog:
                self._branch(part, follow(part, backlog))

    async def _attach_or_fetch(self, wanted: list[_Wanted], rounds_left: int) -> None:
        """Runs each command's read against the rows fetched so far. A command that lacks none is attached,
        unless it must first wait for earlier commands or effects. The missing rows of the others are fetched
        together."""
        if wanted:
            await self._host.read_turns.take()
        attached, lacking, requests = [], list[_Lacking](), dict[int, ReadRowsRequest]()
        lookups_max, later = self._rows.lookups + STEP_LOOKUPS_MAX, list[_Wanted]()
        for part, read in wanted:
            if self._rows.lookups > lookups_max:
                later.append((part, read))
            elif cell_ids := self._rows.note_missing(read, requests):
                lacking.append(((part, read), cell_ids))
            elif (earlier := self._prerequisites(part)) or part.backlog:
                self._branch(part, self._read_after(part, earlier))
            else:
                _add_rows(part, self._rows)
                declared, request = declaration_of(part.command.user_data)
                if (optional := declared.optional_reads and declared.optional_reads(request)) is not None:
                    self._branch(part, self._add_optional(part, optional))
                else:
                    attached.append(part)
        self._on_attached(attached)
        if later:  # `gather` starts its tasks in the next turn
            await asyncio.gather(
                self._read(lacking, requests, rounds_left), self._attach_or_fetch(later, rounds_left)
            )
        else:
            await self._read(lacking, requests, rounds_left)

    async def _read(
        self, lacking: list[_Lacking], requests: dict[int, ReadRowsRequest], rounds_left: int
    ) -> None:
        """Fetches the missing rows with one call to each cell, or fails the commands if no round is left."""
        if lacking and not rounds_left:
            error = RequestError.of(Reason.OVERLOADED, "the request reads too much from other cells")
            self._on_failed([part for (part, _), _ in lacking], error, self._host.cell_id)
        elif lacking:
            calls = {cell_id: self._fetch(cell_id, request) for cell_id, request in requests.items()}
            await self._after(calls, lacking, rounds_left)

    def _branch(self, part: Part, step: Awaitable[None]) -> None:
        """Continues one command in its own task, so that its wait does not delay the others."""

        async def run() -> None:
            try:
                await step
            except Exception as error:  # noqa: BLE001 - fails this command only
                self._on_failed([part], self._host.report(error), self._host.cell_id)

        self._host.spawn(run())

    def _prerequisites(self, part: Part) -> list[asyncio.Event]:
        """Returns the ends of the earlier commands that may change the rows that a command has just read."""
        read = self._rows.shards_read
        return [each.ended for each in part.prerequisites if each.ended and each.shard in read]

    async def _read_after(self, part: Part, earlier: list[asyncio.Event]) -> None:
        """Awaits the commands and effects that a command follows, and then reads its rows again."""
        backlog, part.backlog, part.prerequisites = part.backlog, {}, ()
        for ended in earlier:
            await ended.wait()
        await urgent.deliver(self._host, backlog, self._retries)
        again = ForeignRows(self._host, self._retries, self._on_attached, self._on_failed)
        await again.attach([part], is_repeated=True)

    async def _add_optional(self, part: Part, read: Callable[[StateReader], object]) -> None:
        """Attaches the rows that a command can do without, and marks it if a cell was unavailable."""
        rows = remote_rows.RemoteRows(self._host, is_fresh=False)
        await rows.run(read, is_optional=True)
        _add_rows(part, rows)
        part.command.lacks_foreign_rows = bool(rows.unavailable)
        self._on_attached([part])

    def _fetch(self, cell_id: int, request: ReadRowsRequest) -> asyncio.Task[None]:
        """Starts one call. Its error is stored and not raised, because only some commands need that cell."""

        async def fetch() -> None:
            try:
                response = await self._host.read_rows(cell_id, request)
            except RequestError as error:
                self._errors[task] = error
                return
            self._rows.add(request, response)

        request = _distinct(request)
        task = self._host.spawn(fetch())
        return task

    async def _after(
        self, calls: dict[int, asyncio.Task[None]], lacking: list[_Lacking], rounds_left: int
    ) -> None:
        """Waits up to `STALL_S` for the calls, so that the commands normally stay together. Then continues
        separately with those that are served, those whose cell has failed, and those that still wait."""
        await asyncio.wait({calls[each] for _, cell_ids in lacking for each in cell_ids}, timeout=STALL_S)
        served, waiting, failed = [], [], dict[int, list[_Wanted]]()
        for wanted, cell_ids in lacking:
            cell_id = next((each for each in cell_ids if calls[each] in self._errors), None)
            if cell_id is not None:
                failed.setdefault(cell_id, []).append(wanted)
            elif all(calls[each].done() for each in cell_ids):
                served.append(wanted)
            else:
                waiting.append((wanted, cell_ids))
        branches = [
            partial(self._retry, each, self._errors[calls[cell_id]], cell_id, rounds_left)
            for cell_id, each in failed.items()
        ]
        if served:
            branches.append(partial(self._attach_or_fetch, served, rounds_left - 1))
        if waiting:
            branches.append(partial(self._after, calls, waiting, rounds_left))
        await asyncio.gather(*(branch() for branch in branches))

    async def _retry(
        self, wanted: list[_Wanted], error: RequestError, cell_id: int, rounds_left: int
    ) -> None:
        """Repeats a round after a backoff, or fails its commands. A retry does not count as a round."""
        try:
            await self._retries.back_off(error)
        except RequestError as final:
            self._on_failed([part for part, _ in wanted], final, cell_id)
        else:
            await self._attach_or_fetch(wanted, rounds_left)


def follows_events(host: RoutingHost, part: Part) -> bool:
    """Returns whether a command is a direct send that may answer a message whose change feed event is still
    in an outbox."""
    message, state = part.command.user_data.send_message.message, host.state
    if not (message.user_id and recording.follows(state, message.sender_id, message.user_id)):
        return False
    sender = shard_of(message.sender_id)
    # Only the leader of the sender's cell has the current outbox. Any other node must assume a backlog.
    is_known = host.is_leading and host.serves_shard(sender)
    return not is_known or bool(urgent.backlog(state, sender, [part.shard]))


def _with_backlog(part: Part, read: Callable[[StateReader], object]) -> Callable[[StateReader], object]:
    """Extends a read so that it also sets `Part.backlog`."""
    declared, request = declaration_of(part.command.user_data)
    channels = list(declared.follows(request)) if declared.follows else []

    def extended(state: StateReader) -> None:
        part.backlog = {}
        for source_id, owner_id in channels:
            part.backlog |= urgent.backlog(state, shard_of(source_id), [owner_id])
        read(state)

    return extended


def _add_rows(part: Part, rows: remote_rows.RemoteRows) -> None:
    """Adds the rows that a read has used to its command, except those of the command's own shard. The
    revision makes the command's cell advance past every cell that was read."""
    command = part.command
    command.foreign_revision = max(command.foreign_revision, rows.revision)
    for key, row in rows.used.items():
        if shards.location(key) != part.shard:
            command.foreign_rows.add(key=key, value=without_content(key, row))


def _distinct(request: ReadRowsRequest) -> ReadRowsRequest:
    """Returns a request for each of the rows once, without the contents of messages."""
    ranges = {each.SerializeToString(): each for each in request.ranges}
    return ReadRowsRequest(keys=dict.fromkeys(request.keys), ranges=ranges.values(), without_contents=True)
