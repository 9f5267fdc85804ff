"""Forwarded writes and outbox entries, on one stream between the leaders of two cells.

A leader of many cells has only a few messages a second for each, so it cannot batch calls, and every call
costs a task and a timer at both ends. A frame costs neither:

    entries   leave in the turn that applies their command, so a send's result and its sender's copy share a
              frame
    receipts  for the applied entries wait for a frame that leaves anyway
    confirmations, which delete those entries, wait for a log entry that is written anyway

Nothing is sent twice. A write without a result has an unknown outcome, as after a failed call, and the
`courier` takes over every channel whose entry fails or is late. While there is no stream, or its window is
full, the node makes calls instead. After an election a stream is *retired*: it takes nothing new, but still
carries the results that the former leader learns.

An applied entry stays in its outbox for up to a second. A quick reply therefore names its sender's last
entry, and the destination checks that it has that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Protocol

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.protowire import Writer
from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS
from kvraft.internal.v1.cell_pb2 import OutboxEntry
from kvraft.internal.v1.cell_peer_pb2 import Frame
from kvraft.machine import fields
from kvraft.machine.cells import inbox, restores
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.users.core import outbox
from kvraft.machine.users.core.space import NewEntry
from kvraft.machine.work import RECIPIENT_WORK
from kvraft.node.cells import answers
from kvraft.node.cells.courier import BYTES_MAX, ENTRIES_MAX
from kvraft.node.cells.host import Proposed, RoutingHost
from kvraft.node.cells.links import Links
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.writes.waiter import remote_requester
from kvraft.raft.types import Term

WINDOW_ITEMS, WINDOW_BYTES = ENTRIES_MAX, BYTES_MAX
"""The limits on a stream's writes and entries without an outcome. A frame thus fits in one log entry. On a
slow link, the `BatchLimit` is lower."""
LATE_S = 3.0
"""The timeout of a write or entry, which equals that of a call. An end has it extended while its disk
is slow, or writes wait in its backlog."""
LINGER_S, BUSY_LINGER_S = 0.1, 0.5
"""How long receipts and confirmations may wait for a frame or log entry that they can join."""
_CONFIRMATIONS_MIN = 25
"""This many confirmations are worth a command of their own in the next log entry."""
_NO_PREVIOUS = OutboxEntry(previous_seq=0).SerializeToString()
"""Lets a restored destination skip what it has lost."""

_Channel = tuple[int, int]
OnResult = Callable[[Proposed, float], None]
"""Receives the result of a write, and when it was sent."""


class _Cells(RoutingHost, Protocol):
    links: Links

    @property
    def problem(self) -> str: ...

    def wake_courier(self, shard: int) -> None: ...


class Stream:
    """This leader's end of the stream to one cell."""

    def __init__(self, frames: Frames, cell_id: int, write: Callable[[Frame], bool]) -> None:
        self._frames, self._cells, self.cell_id, self._write = frames, frames.cells, cell_id, write
        self._limit = frames.cells.batch_limit(cell_id)
        self.ended = asyncio.Event()
        self._frame: Frame | None = None
        self._listed: list[bytes] = []
        """The entries of the next frame."""
        self._is_due = False
        self._sent = count(1)
        self._writes: dict[int, tuple[OnResult, float, int]] = {}
        """By number, the writes without a result: callback, time of sending and size."""
        self._entries: dict[int, tuple[_Channel, int, float, int]] = {}
        """By number, the entries without a receipt: channel, sequence number, time of sending and size."""
        self._size_bytes = self._result_bytes = 0
        self._serving: dict[int, float] = {}
        """By number, when the other end's writes that have no result yet arrived. Oldest first."""
        self._queued_ms = 0
        """How long the oldest of them has waited for this node's backlog."""
        self.is_retired = self._is_peer_retired = False
        self.opened_s = self._heard_s = self._cells.now_s()
        self._slack_ms = self._peer_queued_ms = 0
        """The extension of `LATE_S` that the other end has asked for, and the part of it that is due to its
        backlog. That part does not excuse silence."""
        self.channels: dict[_Channel, int] = {}
        """The channels whose unconfirmed entries have all been sent on this stream, each with the last
        one."""

    # --- sending --------------------------------------------------------------------------------

    def has_room(self, size_bytes: int) -> bool:
        is_open = len(self._writes) + len(self._entries) < WINDOW_ITEMS
        return is_open and self._size_bytes + size_bytes <= self._limit.size_bytes

    def forward(self, command: bytes, on_result: OnResult, **fields: object) -> None:
        """Sends a write, for which there must be room. `fields` are those of a `Frame.Write`."""
        number = next(self._sent)
        self._writes[number] = on_result, self._cells.now_s(), len(command)
        self._size_bytes += len(command)
        self._next_frame().writes.add(number=number, command=command, **fields)

    def post(self, destination: int, entry: NewEntry) -> bool:
        """Sends a new outbox entry, unless it would overtake one that the courier has."""
        source, seq, row, is_first = entry
        channel = source, destination
        # The channel is removed first, so that it belongs to the courier after either refusal.
        if self.channels.pop(channel, 0) != seq - 1 and not is_first:
            return False
        listed = _delivery(self._cells, channel, seq, row, is_first)
        if not self.has_room(len(listed)):
            return False
        self.channels[channel] = seq
        number = next(self._sent)
        self._entries[number] = channel, seq, self._cells.now_s(), len(listed)
        self._size_bytes += len(listed)
        self._listed.append(listed)
        self._next_frame().entry_numbers.append(number)
        return True

    def _next_frame(self, may_linger: bool = False) -> Frame:
        """Returns the frame under construction. It is sent in the event loop's next iteration or, if all of
        its content `may_linger`, by the next sweep."""
        if self._frame is None:
            self._frame = Frame()
            self._frames.schedule_sweep()
        if not (may_linger or self._is_due):
            self._is_due = True
            asyncio.get_running_loop().call_soon(self.flush)
        return self._frame

    def flush(self) -> None:
        """Sends the pending frame. Closes the stream if the transport rejects it, because no frame is sent
        twice."""
        frame, self._frame, self._is_due, self._result_bytes = self._frame, None, False, 0
        if frame is None or self.ended.is_set():
            return
        if self._listed:
            frame.entries, self._listed = b"".join(self._listed), []
        if slack_ms := self._frames.slack_ms + self._queued_ms:
            frame.slack_ms, frame.queued_ms = slack_ms, self._queued_ms
        if not self._write(frame):
            self.close()

    # --- receiving ------------------------------------------------------------------------------

    def on_frame(self, frame: Frame) -> None:
        """Handles a received frame. Entries go before writes, because a write may have to wait for one of
        them."""
        if self.ended.is_set():
            return
        self._heard_s, self._is_peer_retired = self._cells.now_s(), self._is_peer_retired or frame.is_retired
        self._slack_ms = frame.slack_ms
        self._peer_queued_ms = frame.queued_ms if self._slack_ms else 0
        if self._frames.slack_ms and (frame.writes or frame.entry_numbers):
            self._next_frame()  # announces the slack before the results
        if frame.is_retired or not self._frames.may_act:
            self.retire()
        for number in frame.applied:
            self._end_entry(number, True)
        for number in frame.failed:
            self._end_entry(number, False)
        if not self.is_retired and (entries := frame.entries):  # otherwise their courier takes over
            self._frames.deliver(self, entries, frame.entry_numbers[:])
        for write in frame.writes:
            self._serving[write.number] = self._heard_s
            self._frames.propose(self, write, self._frames.arrivals)
        for result in frame.results:
            self._end_write(result.number, answers.decode_proposed(result.result))

    def respond(self, number: int, proposed: Proposed) -> None:
        """Queues the result of the other end's write. Large results are sent early, to bound the frame's
        size."""
        self._serving.pop(number, None)
        result = self._next_frame().results.add(number=number).result
        answers.encode_proposed(proposed, result)
        self._result_bytes += len(result.response.answer)
        if self._result_bytes > WINDOW_BYTES:
            self.flush()

    def acknowledge(self, number: int, *, is_applied: bool) -> None:
        """Queues the receipt for an entry. A failure is sent at once, so that the courier can take over."""
        frame = self._next_frame(is_applied)
        (frame.applied if is_applied else frame.failed).append(number)

    def _end_write(self, number: int, proposed: Proposed) -> None:
        """Delivers a write's result, unless it has already timed out."""
        if (found := self._writes.pop(number, None)) is not None:
            on_result, sent_s, size_bytes = found
            self._size_bytes -= size_bytes
            on_result(proposed, sent_s)

    def _end_entry(self, number: int, is_applied: bool) -> None:
        """Schedules the deletion of an applied entry from the outbox, or leaves its channel to the
        courier."""
        if (found := self._entries.pop(number, None)) is not None:
            channel, seq, _, size_bytes = found
            self._size_bytes -= size_bytes
            if is_applied:
                self._frames.confirm(self, channel, seq)
            else:
                self.give_up(channel)

    # --- failures -------------------------------------------------------------------------------

    def give_up(self, channel: _Channel) -> None:
        """Leaves a channel to the courier."""
        self.channels.pop(channel, None)
        self._cells.wake_courier(channel[1])

    def sweep(self) -> bool:
        """Sends lingering receipts, and times out late writes and entries. Returns whether another sweep is
        needed."""
        self.flush()
        is_queued = self._announce_wait()
        late_s = self._cells.now_s() - LATE_S - self._slack_ms / 1000
        if self._heard_s < (silent_s := late_s + self._peer_queued_ms / 1000):
            late_s = silent_s
        writes = [number for number, each in self._writes.items() if each[1] < late_s]
        entries = [number for number, each in self._entries.items() if each[2] < late_s]
        if writes or entries:
            self._limit.note_timeout(self._size_bytes)
        # If no frame at all has arrived, the other leader is probably down and not just slow.
        if (writes or entries) and self._heard_s < late_s:
            self._cells.links.note_silence(self.cell_id, late_s)
            self.close()
        # A retired stream stays open until both ends have their results, or the other end is silent.
        is_finished = self.is_retired and not (self._writes or self._serving)
        if is_finished and (self._is_peer_retired or self._heard_s < late_s):
            self.close()
        self._fail(writes, "timed out")
        for number in entries:
            self._end_entry(number, False)
        return bool(self._writes or self._entries) or self.is_retired or is_queued

    def _announce_wait(self) -> bool:
        """Keeps the other end from timing out the writes that wait in this node's backlog, which they may do
        until their deadlines. Returns whether some may still be waiting."""
        now_s, has_backlog = self._cells.now_s(), self._frames.has_backlog
        waited_ms = int(1000 * (now_s - next(iter(self._serving.values()), now_s)))
        queued_ms = waited_ms if has_backlog else min(waited_ms, self._queued_ms)
        if queued_ms != self._queued_ms:
            self._queued_ms = queued_ms
            self._next_frame()
        return queued_ms > 0 or (has_backlog and bool(self._serving))

    def retire(self) -> None:
        """Leaves the channels to the courier, and new writes to calls."""
        if not self.is_retired:
            self.is_retired, self._entries = True, {}
            self._heard_s = self._heard_s if self._writes else self._cells.now_s()  # it may have been idle
            self._frames.forget(self)
            for channel in list(self.channels):
                self.give_up(channel)
            self._next_frame().is_retired = True

    def close(self) -> None:
        """Ends the stream. Its pending writes get an unknown outcome."""
        if not self.ended.is_set():
            self.ended.set()
            self.retire()
            self._frames.retired.remove(self)
            self._fail(list(self._writes), "was interrupted")

    def _fail(self, numbers: Sequence[int], cause: str) -> None:
        for number in numbers:
            self._end_write(
                number, Proposed(errors.outcome_unknown(f"the call to cell {self.cell_id} {cause}"), None)
            )


class Frames:
    """The streams of one node, and the commands that they share."""

    check_commands: Callable[[Sequence[bytes], Term], None]
    """Set by the server. Raises RequestError for a command that must not enter the log."""

    def __init__(self, cells: _Cells, node: LocalNode, count_writes: Callable[[int], None]) -> None:
        """`count_writes` receives each change in the number of other cells' commands that are in progress."""
        self.cells, self._node, self._count_writes = cells, node, count_writes
        self.streams: dict[int, Stream] = {}
        """The open ones, by cell."""
        self.retired: list[Stream] = []
        self._era = (0, 0)
        """The term and the `restores.generation` in which the streams were opened."""
        self._timer: asyncio.TimerHandle | None = None
        self._arrived: list[tuple[Stream, bytes, list[int]]] = []
        self.slack_ms = 0
        """See `Frame.slack_ms`. It stays 0 while `LATE_S` is ample."""
        self.arrivals = self._deliveries = 0
        """The number of frames with entries that have arrived, and of those that have an outcome."""
        self._behind: list[tuple[Stream, Frame.Write, int]] = []
        """Writes that wait for an entry, with the `arrivals` before them."""
        self._applied: dict[tuple[Stream, _Channel], int] = {}
        """The entries to confirm. After a shard move, two streams can have some of one channel."""

    @property
    def may_act(self) -> bool:
        """Whether this node still leads in the term of its streams, and matches its cell."""
        node = self._node
        return node.knows_all_committed and node.term == self._era[0] and not self.cells.problem

    @property
    def has_backlog(self) -> bool:
        return self._node.replica.proposals.is_full

    def open(self, cell_id: int, write: Callable[[Frame], bool]) -> Stream:
        """Begins a stream that both ends have authenticated. `write` returns False if the frame was not
        taken. Raises RequestError."""
        self.check()
        if not self.may_act or restores.is_waiting(self.cells.state):
            raise RequestError.of(Reason.NOT_LEADER)
        if cell_id in self.streams:
            self.streams[cell_id].retire()
        stream = self.streams[cell_id] = Stream(self, cell_id, write)
        return stream

    def check(self) -> None:
        """Closes the streams after a restore, because incarnations are compared only when one is opened.
        After an election it only retires them, so that pending results still arrive."""
        self.slack_ms = round(1000 * slack_s) if (slack_s := self._node.slack_s) > LATE_S / 4 else 0
        era = self._node.term, restores.generation(self.cells.state)
        if era[1] != self._era[1]:
            self.close()
        elif not self.may_act:
            self.retire()
        self._era = era

    def retire(self) -> None:
        for stream in list(self.streams.values()):
            stream.retire()

    def close(self) -> None:
        for stream in (*self.streams.values(), *self.retired):
            stream.close()

    def forget(self, stream: Stream) -> None:
        """Moves a stream to `retired`. Its applied entries are not confirmed, because their destination may
        just have been restored."""
        del self.streams[stream.cell_id]
        self.retired.append(stream)
        self._applied = {each: seq for each, seq in self._applied.items() if each[0] is not stream}

    def schedule_sweep(self) -> None:
        """Starts the sweep timer, unless it is running. A busy node waits longer, and so writes fewer
        entries."""
        if self._timer is None:
            delay_s = BUSY_LINGER_S if self._node.is_busy else LINGER_S
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._sweep)

    def _sweep(self) -> None:
        self._timer = None
        if not self.may_act:
            self.retire()
        # A list and not `any`, because every stream must be swept.
        if [each for each in (*self.streams.values(), *self.retired) if each.sweep()]:
            self.schedule_sweep()
        if self._applied:
            self._submit_confirmations()
            self._node.gather()

    # --- the commands of other cells --------------------------------------------------------------

    def propose(self, stream: Stream, write: Frame.Write, arrivals: int) -> None:
        """Proposes another cell's write. With `after_seq`, it must follow that entry from its sender's shard.
        It then waits for the frames with entries that came before it (`arrivals`), and fails if those did not
        apply it."""
        node, command = self._node, write.command
        try:
            if stream.is_retired:
                raise errors.not_applied()
            if max(write.source, write.destination) >= SHARDS:
                raise RequestError.of(Reason.INVALID_ARGUMENT, "the write has an unknown shard")
            self.check_commands([command], node.term)
        except RequestError as error:
            stream.respond(write.number, Proposed(error, None))
            return
        if (
            write.after_seq
            and inbox.position(node.state, write.destination, write.source).received < write.after_seq
        ):
            if self._deliveries < arrivals:
                self._behind.append((stream, write, arrivals))
            else:
                stream.respond(write.number, Proposed(errors.not_applied(), None))
            return
        self._count_writes(1)
        now_ms = node.now_ms()
        node.replica.submit(
            command,
            grows_state=write.grows_state,
            now_ms=now_ms,
            on_answer=partial(self._on_proposed, stream, write),
            work=write.work,
            traces=tuple(write.trace_parents),
            requester=remote_requester(write.timeout_ms, now_ms),
        )
        if self._timer is None and self.has_backlog:
            self.schedule_sweep()
        node.gather()

    def _on_proposed(self, stream: Stream, write: Frame.Write, outcome: Answer | RequestError) -> None:
        self._count_writes(-1)
        last_entry = answers.last_entry(self._node, write.source, write.destination)
        stream.respond(write.number, Proposed(outcome, last_entry))

    def deliver(self, stream: Stream, entries: bytes, numbers: list[int]) -> None:
        """Queues a frame's entries. Those of all cells share one command list in the next turn."""
        self._arrived.append((stream, entries, numbers))
        self.arrivals += 1
        self._count_writes(1)
        self._node.collect(self._submit_entries, arrived=len(numbers), callers=0)

    def _submit_entries(self) -> None:
        """Proposes the arrived entries in as few lists as the limits allow. Confirmations join them if there
        are enough, because a log entry is written anyway."""
        node, listed, entries, size_bytes = self._node, list[tuple[Stream, bytes, list[int]]](), 0, 0
        arrived, self._arrived = self._arrived, []
        for each in arrived:
            entries, size_bytes = entries + len(each[2]), size_bytes + len(each[1])
            if listed and (entries > ENTRIES_MAX or size_bytes > BYTES_MAX):
                self._submit_list(listed)
                listed, entries, size_bytes = [], len(each[2]), len(each[1])
            listed.append(each)
        self._submit_list(listed)
        if len(self._applied) >= _CONFIRMATIONS_MIN and node.knows_all_committed:
            self._submit_confirmations()

    def _submit_list(self, listed: list[tuple[Stream, bytes, list[int]]]) -> None:
        """Proposes the entries of some frames as one list. All lists share a `Waiter.stream`, which keeps
        them in order even if one is expensive."""
        node, command = self._node, _list_of(b"".join([entries for _, entries, _ in listed]))
        on_answer = partial(self._on_delivered, listed)
        try:
            self.check_commands([command], node.term)
        except RequestError as error:
            on_answer(error)
            return
        work = RECIPIENT_WORK * sum(len(numbers) for _, _, numbers in listed)
        node.replica.submit(
            command, grows_state=True, now_ms=node.now_ms(), on_answer=on_answer, work=work, stream=self
        )

    def _on_delivered(
        self, listed: list[tuple[Stream, bytes, list[int]]], outcome: Answer | RequestError
    ) -> None:
        """Queues the receipts for a list's entries, and retries the writes that waited for entries."""
        self._deliveries += len(listed)
        self._count_writes(-len(listed))
        numbered = [(stream, number) for stream, _, numbers in listed for number in numbers]
        for (stream, number), is_applied in zip(numbered, _successes(outcome, len(numbered)), strict=True):
            stream.acknowledge(number, is_applied=is_applied)
        behind, self._behind = self._behind, []
        for stream, write, arrivals in behind:
            self.propose(stream, write, arrivals)

    # --- this cell's entries ----------------------------------------------------------------------

    def confirm(self, stream: Stream, channel: _Channel, seq: int) -> None:
        """Schedules the deletion of a channel's entries up to `seq`, which the destination has applied."""
        # Receipts need not arrive in order.
        self._applied[stream, channel] = max(seq, self._applied.get((stream, channel), 0))
        self.schedule_sweep()

    def _submit_confirmations(self) -> None:
        """Proposes the deletion of the applied entries from this cell's outbox."""
        node, applied, self._applied = self._node, list(self._applied.items()), {}
        for first in range(0, len(applied), ENTRIES_MAX):
            some = applied[first : first + ENTRIES_MAX]
            node.replica.submit(
                _list_of(b"".join([_confirmation(channel, seq) for (_, channel), seq in some])),
                grows_state=False,
                now_ms=node.now_ms(),
                on_answer=partial(self._on_confirmed, some),
                work=len(some),
            )

    def _on_confirmed(
        self, some: list[tuple[tuple[Stream, _Channel], int]], outcome: Answer | RequestError
    ) -> None:
        """Forgets the channels that have become empty, and leaves those whose confirmation has failed or was
        too long for one command to the courier."""
        for ((stream, channel), seq), is_done in zip(some, _successes(outcome, len(some)), strict=True):
            if not is_done or outbox.find(self._node.state, *channel).confirmed < seq:
                stream.give_up(channel)
            elif stream.channels.get(channel) == seq:
                del stream.channels[channel]


def _successes(outcome: Answer | RequestError, commands: int) -> list[bool]:
    """Returns whether each command of a list has succeeded."""
    if (
        isinstance(outcome, Answer)
        and isinstance(outcome.result, ListResult)
        and len(outcome.result.answers) == commands
    ):
        return [type(each.result) is not Failed for each in outcome.result.answers]
    return [False] * commands


def _list_of(listed: bytes) -> bytes:
    """Wraps the encoded elements of a `CommandList` in a `Command`."""
    writer = Writer()
    writer.data(fields.Command_list, listed)
    return writer.take()


def _delivery(host: RoutingHost, channel: _Channel, seq: int, row: bytes | None, is_first: bool) -> bytes:
    """Returns the `CommandList` element that delivers an entry. An entry without a `row` shares its message
    with others, and is read from the outbox."""
    if row is None:
        (entry,) = outbox.entries(host.state, *channel, 1, seq - 1)
        row = entry.effect.SerializeToString()
    return _element(fields.CellCommand_deliver, channel, seq, row, is_first)


def _confirmation(channel: _Channel, seq: int) -> bytes:
    return _element(fields.CellCommand_confirm, channel, seq, b"", False)


def _element(kind: int, channel: _Channel, seq: int, effect: bytes, is_first: bool) -> bytes:
    """Encodes a delivery or confirmation as an element of a `CommandList`. It avoids protobuf objects, and
    copies the effect without parsing it, because every message between cells passes here."""
    writer = Writer()
    command = writer.begin(fields.CommandList_commands)
    cell, entry = writer.begin(fields.Command_cell), writer.begin(kind)
    writer.integer(fields.OutboxEntry_source, channel[0])
    writer.integer(fields.OutboxEntry_destination, channel[1])
    writer.integer(fields.OutboxEntry_seq, seq)
    if effect:
        writer.data(fields.OutboxEntry_effect, effect)
    if is_first:
        writer.fields(_NO_PREVIOUS)
    writer.end(entry)
    writer.end(cell)
    writer.end(command)
    return writer.take()
