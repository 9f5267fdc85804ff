"""Splits a client's write into parts, one for each command, and hands them to the `router`.

The steps that concern the request as a whole come first: `_begin` claims its idempotency key, and applies
the commands for cell 0 under its request ID. For the first `STALL_S` the other commands wait for these steps,
so that a list is normally applied in its order, with one log entry in each cell.

End users write one command at a time. Such a write usually needs no list, task or protobuf object of its own
(`Part.encoded`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import plain
from kvraft.machine.cells import routing
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.shards import HOME, of_owner
from kvraft.machine.users.changes import subscriptions
from kvraft.machine.users.commands import reads_of
from kvraft.node.cells import foreign_rows, request_ids, urgent
from kvraft.node.cells.parts import Outcome, Part, Stage, is_send, lone_part
from kvraft.node.cells.retry import STALL_S, TRANSIENT
from kvraft.node.cells.router import RoutedParts, answers_of, has_moved, no_step, reason_of
from kvraft.node.writes.refusals import request_error
from kvraft.node.writes.waiter import Requester

_PREREQUISITES = ("register_device", "block_user", "unblock_user")
"""These write rows that later commands of other owners may read."""
_UNSTORED = (
    Reason.UNKNOWN_CLIENT,
    Reason.STALE_SEQUENCE,
    Reason.TOO_MANY_UNACKNOWLEDGED,
    Reason.REQUEST_ID_REUSED,
    Reason.CALLER_CHANGED,
)
"""These refuse one attempt of a request with an ID. Another one may have been applied."""


class Write(RoutedParts):
    """An encoded `Command` in a sharded cluster. After `start`, `on_answer` is called exactly once."""

    def start(self, requester: Requester | None) -> None:
        self._requester = requester
        self._step(self._start)
        self._is_starting = False

    def _start(self) -> None:
        advance = partial(self._step, no_step)  # `_step` ends with `_advance`
        part = lone_part(self._data, advance, self._host)
        if part is None:
            self._start_parsed(advance)
            return
        self._add(part)
        if part.sender_id:
            self._prepare_send(part)

    def _add(self, part: Part) -> None:
        self._parts.append(part)
        self._open.append(part)
        if part.owner_id and not self._options.is_unordered:
            self._order.append(part)

    def _start_parsed(self, advance: Callable[[], None]) -> None:
        """Splits a request into parts, and starts the steps that must precede their first proposal."""
        request = self._request
        self._has_stored_results = False  # whether any command of a shard is not a send
        self._is_list, self._has_id = request.HasField("list"), request_ids.has_id(request)
        commands = request.list.commands[:] if self._is_list else [request]
        has_subscriptions = bool(subscriptions.of(self._host.state))
        for position, scanned in enumerate(plain.of_command(self._data, len(commands))):
            if self._is_list and isinstance(scanned, Outgoing):  # its message ID deduplicates it
                part = Part(commands[position], shard_of(scanned.user_id), scanned.user_id, advance)
                part.has_effects = scanned.keep_history or scanned.copy_to_sender
                if not part.has_effects or self._is_within_cell(scanned):
                    part.stage = Stage.READY
            else:
                part = self._new_part(commands[position], position, advance)
            if (
                part.stage is Stage.READY
                and has_subscriptions
                and foreign_rows.follows_events(self._host, part)
            ):
                part.stage = Stage.PREPARING
            if part.owner_id and part.stage is Stage.READY and not (self._is_list or self._has_id):
                part.encoded = self._data
            self._add(part)
        if self._may_predate_sharding():  # only cell 0 would have the results of an earlier attempt
            self._at_home = [each for each in self._parts if not is_send(each)]
            for part in self._at_home:
                part.stage = Stage.PREPARING
        self._unprepared = [  # those not yet given to `_prepare`
            each for each in self._parts if each.stage is Stage.PREPARING and each.shard != HOME
        ]
        if self._at_home or self._unprepared or self._claims_key():
            self._hold(self._begin)
        elif self._options.on_progress:
            self._start_stall_timer()
        if self._options.partial_after_s is not None:
            self._give_up_after(self._options.partial_after_s, self._host.now_s())

    def _is_within_cell(self, message: Outgoing) -> bool:
        """Returns whether this node leads the cell of both users, and no registration, block or effect must
        precede the message."""
        host, sender = self._host, shard_of(message.sender_id)
        return (
            host.is_leading
            and not self._order.has_prerequisites()
            and host.serves_shard(sender)
            and host.serves_shard(shard_of(message.user_id))
            and not urgent.backlog(host.state, sender, [message.user_id])
        )

    def _new_part(self, command: Command, position: int, advance: Callable[[], None]) -> Part:
        """Returns a command's part. Unless it is a send, it needs a `shard_key` to be safe to retry."""
        owner_id = command.of_owner.owner_id if (is_of_keys := command.HasField("of_owner")) else ""
        shard = of_owner(owner_id) if is_of_keys else routing.shard_of_command(command)
        if shard is None or shard == HOME:
            self._at_home.append(part := Part(command, HOME, "", advance))
            return part
        if not self._is_list:
            command = (
                Command(of_owner=command.of_owner) if is_of_keys else Command(user_data=command.user_data)
            )
        part = Part(command, shard, owner_id or routing.owner_of(command.user_data), advance)
        part.has_effects = not is_of_keys
        if not is_send(part) and not request_ids.is_repeatable(command):
            part.is_idempotent = self._has_id
            if self._has_id:
                command.shard_key = request_ids.shard_key(self._request, position)
        if is_of_keys:  # it reads no other shard, and no other owner's command reads its rows
            part.stage, self._has_stored_results = Stage.READY, True
            return part
        if reads_of(command.user_data) is None:
            part.stage = Stage.READY
        if command.user_data.WhichOneof("command") in _PREREQUISITES:
            part.ended = asyncio.Event()
        self._has_stored_results |= not is_send(part)
        return part

    # --- before the commands are routed ---------------------------------------------------------

    def _may_predate_sharding(self) -> bool:
        return self._has_stored_results and request_ids.may_predate_sharding(self._host.state, self._request)

    def _claims_key(self) -> bool:
        """A claim would reorder the key-value batches of a stream, and libraries never reuse their keys. It
        would also double the writes of a worker."""
        return (
            bool(self._request.idempotency_key)
            and not (self._is_list and self._at_home)
            and not self._request.user_data.HasField("lease_messages")
            and not all(request_ids.is_repeatable(each.command) for each in self._parts)
        )

    async def _begin(self) -> None:
        """Rejects a reused idempotency key, applies the commands for cell 0, and prepares the others."""
        if self._claims_key():
            shard = self._parts[0].shard
            refusal = await request_ids.claim_key(
                self._host, self._request, self._data, shard, self._grows_state
            )
            if refusal is not None:
                self._respond(refusal)
                return
        if self._is_stalled:
            self._prepare_unless_held()
        elif self._options.on_progress or any(part.shard != HOME for part in self._parts):
            self._start_stall_timer()
        if self._at_home:
            await self._apply_at_home()
            self._at_home = []
        self._prepare_unless_held()

    async def _apply_at_home(self) -> None:
        """Applies `_at_home`. A request with an ID goes whole, because cell 0 deduplicates it as a whole."""
        host, parts, data = self._host, self._at_home, self._data
        is_whole = len(parts) == len(self._parts)
        if not self._has_id and not is_whole:
            data = self._list_of(parts)
        is_of_any_cell = all(routing.shard_of_command(part.command) is None for part in parts)
        cell_id = host.cell_id if is_of_any_cell and is_whole and not self._has_id else 0
        attempt = partial(self._try_at_home, cell_id, data, len(parts))
        try:
            if is_whole and cell_id == host.cell_id:
                answer = await attempt()  # as in an unsharded cluster, where the client retries
            else:
                answer = await self._retries.run(attempt, is_idempotent=self._has_id)
        except RequestError as error:
            if error.reason in TRANSIENT:
                self._fail(parts, error, cell_id)
            else:
                self._refuse(parts, error)
            return
        if self._is_list and not isinstance(answer.result, ListResult):
            self._refuse(parts, answer)
            return
        # Cell 0 refuses the commands of shards, unless it has their results from before sharding.
        asked = set(parts)
        for part, each in zip(self._parts if self._has_id else parts, answers_of(answer), strict=True):
            is_awaited = part in asked or (
                part.stage is Stage.READY and reason_of(each) is not Reason.TOO_MUCH_WORK
            )
            if part.shard == HOME or (is_awaited and not has_moved(each)):
                self._settle(part, each)

    async def _try_at_home(self, cell_id: int, data: bytes, count: int) -> Answer:
        answer = await self._call(cell_id, data, count)
        if isinstance(answer.result, Failed) and answer.result.reason in _UNSTORED:
            raise request_error(answer.result)
        return answer

    def _refuse(self, parts: list[Part], refusal: Outcome) -> None:
        """Fails the whole request, or only `parts` if others may have been applied."""
        if not self._has_proposed and not self._options.is_unordered:
            self._respond(refusal)
        for part in parts:
            self._settle(part, refusal)

    def _start_stall_timer(self) -> None:
        if not self._is_stalled:
            self._call_later(STALL_S, self._stall)

    def _stall(self) -> None:
        self._is_stalled = True  # a slow cell must not delay the commands for the others
        self._prepare_unless_held()

    def _prepare_unless_held(self) -> None:
        """Prepares the commands that need not wait for cell 0. A session may use a lease of the same list."""
        at_home, held, due = set(self._at_home), list[Part](), list[Part]()
        for part in self._unprepared:
            is_held = part in at_home or (bool(at_home) and part.command.user_data.HasField("open_session"))
            if part.outcome is None:
                (held if is_held else due).append(part)
        self._unprepared = held
        if due:
            self._hold(partial(self._prepare, due))

    def _give_up_after(self, delay_s: float, since_s: float) -> None:
        self._call_later(since_s + delay_s - self._host.now_s(), partial(self._give_up, delay_s, since_s))

    def _give_up(self, delay_s: float, since_s: float) -> None:
        """Fails the open commands after `delay_s` without progress, if others have results to return."""
        if self._answered_s > since_s:
            self._give_up_after(delay_s, self._answered_s)
        elif any(isinstance(part.outcome, Answer) for part in self._parts):
            owners = self._host.shard_map().owners
            for part in self._open:
                part.is_in_doubt |= part.stage in (Stage.BUSY, Stage.LOCAL)
                self._fail([part], RequestError.of(Reason.NO_LEADER), owners[part.shard])

    def _call_later(self, delay_s: float, step: Callable[[], None]) -> None:
        self._timers.append(asyncio.get_running_loop().call_later(delay_s, self._step, step))

    def _hold(self, step: Callable[[], Awaitable[None]]) -> None:  # delays proposals, up to `STALL_S`
        async def run() -> None:
            await step()
            self._holds -= 1

        self._holds += 1
        self._spawn(run)
