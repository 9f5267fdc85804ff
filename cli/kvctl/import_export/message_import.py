"""Sends the lines of a file, many at a time, but to each user and group in the order of the file.

Every destination belongs to a lane, which has one call in flight and batches all that waits.

Message IDs deduplicate the sends, so a line can safely be sent again. A checkpoint in the cluster
periodically records the last completed line, and the next run resumes there.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import math
import time
import zlib
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import accumulate

from kvctl import library
from kvctl.cluster.connection import mark_partial
from kvctl.import_export.json_lines import BadLineError, Fields
from kvctl.import_export.message_lines import FIELDS, parse
from kvraft.api.copyable import Copyable
from kvraft.api.limits import BACKLOG_BYTES_MAX, BACKLOG_JOBS_DEFAULT, QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX

MARK_PREFIX = b"kvctl/import/"
MARK_EVERY_S = 1.0
LINES_AT_ONCE = 1_000
"""Read from the file in one go."""
RETRY_S, RETRY_S_MAX = 0.2, 2.0
LANES = 16
CALL_MESSAGES_MAX = 100
CALL_BYTES_MIN = 8 << 10
CALL_BYTES_MAX = 2 << 20
"""A call ends with the message that reaches it."""
_SLOT_BYTES, _OVERHEAD_BYTES = QUEUE_BYTES_MAX / QUEUE_MESSAGES_MAX, 256
"""A queue's room is counted in slots. A message takes at least one, so one number covers both limits."""
_QUOTAS_DEFAULT = 25, BACKLOG_JOBS_DEFAULT
_NO_ROOM = "a queue of the recipient may be full; --full-queues skip sends to the devices that have room"
_OTHER_INPUT = (
    "the input does not start with the {:,} lines that were imported under this name; "
    "use another --name, or --from-start"
)


class Policy(StrEnum):
    """The handling of a line that is invalid, or whose queue is full."""

    STOP = "stop"
    SKIP = "skip"
    WAIT = "wait"
    """Only for full queues."""


@dataclass(slots=True)
class Counts:
    """The import's results so far."""

    done: int = 0
    """Lines up to which everything is done, those of earlier runs included."""
    resumed: int = 0
    """Lines that earlier runs had done."""
    sent: int = 0
    duplicates: int = 0
    skipped: int = 0
    unconfirmed: int = 0
    """Messages that reach some queues only after their response, which cannot name the full ones."""
    users: int = 0
    """Users that were registered."""
    waiting: int = 0
    """Messages that wait for room in a queue just now."""
    began_s: float = field(default_factory=time.monotonic)

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self.began_s

    @property
    def per_s(self) -> float:
        return (self.sent + self.duplicates) / max(self.elapsed_s, 1e-9)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """How to import."""

    name: bytes
    """The checkpoint's name; empty for none."""
    device_id: str
    """The ID of a user's first device."""
    register: bool
    concurrency: int
    bad_lines: Policy
    ignored_fields: tuple[str, ...]
    full_queues: Policy
    patience_s: float
    """How long the cluster may be unavailable."""


class StoppedError(Copyable):
    """A line stopped the import; `__cause__` is the KvraftError if the cluster refused it."""

    def __init__(self, number: int, why: str) -> None:
        super().__init__(f"line {number:,}: {why}")
        self.number = number


class MissedQueueError(StoppedError):
    """A line's message was accepted, but the queues of some of its devices were full."""


Waiting = list[tuple[int, "library.OutgoingMessage"]]
"""Messages with the numbers of their lines."""


class _Lane:
    """Messages that are sent one after the other: those of the same destination are on the same lane."""

    __slots__ = ("_has_come", "_is_closed", "_waiting")

    def __init__(self) -> None:
        self._waiting: deque[tuple[int, library.OutgoingMessage]] = deque()
        self._has_come = asyncio.Event()
        self._is_closed = False

    def add(self, number: int, message: library.OutgoingMessage) -> None:
        self._waiting.append((number, message))
        self._has_come.set()

    def close(self) -> None:
        """Marks the end of the input."""
        self._is_closed = True
        self._has_come.set()

    async def take(self) -> Waiting:
        """Returns the next batch, which is empty at the end."""
        while not self._waiting and not self._is_closed:
            self._has_come.clear()
            await self._has_come.wait()
        taken: Waiting = []
        size_bytes = 0
        while self._waiting and len(taken) < CALL_MESSAGES_MAX and size_bytes < CALL_BYTES_MAX:
            taken.append(self._waiting.popleft())
            size_bytes += len(taken[-1][1].payload)
        return taken


@dataclass
class _Room:
    """The slots that are left in a user's fullest queue."""

    for_messages: float = math.inf
    for_jobs: float = math.inf

    def left_for(self, message: library.OutgoingMessage) -> float:
        return self.for_messages if message.sender_device_id else self.for_jobs

    def take(self, slots: int) -> None:
        self.for_messages -= slots
        self.for_jobs -= slots

    def limit_to(self, queue: library.Queue, share_percent: int, backlog_jobs: int) -> None:
        """Lowers the room to that of a queue. It does not show whose messages it holds, so all of them count
        toward the sender's share."""
        count = queue.live + queue.scheduled + queue.dead_letters
        used = max(count - queue.jobs, (queue.live_bytes - queue.job_bytes) / _SLOT_BYTES)
        for_messages = QUEUE_MESSAGES_MAX * share_percent / 100 - used
        for_jobs = min(backlog_jobs - count, (BACKLOG_BYTES_MAX / 2 - queue.job_bytes) / _SLOT_BYTES)
        self.for_messages = min(self.for_messages, for_messages)
        self.for_jobs = min(self.for_jobs, for_jobs if queue.jobs else for_messages)


class Importer:
    """One run."""

    def __init__(self, client: library.Client, plan: Plan, tell: Callable[[str], None]) -> None:
        """`tell` receives a human-readable message for each skipped line."""
        self._client = client
        self._plan = plan
        self._tell = tell
        self.counts = Counts()
        self._call_bytes = CALL_BYTES_MAX
        """Shrinks after a timeout, because the link may be slow, and grows with each success."""
        self._checksums: dict[int, int] = {}
        """The CRC-32 of the input up to each line, from the last one that is done."""
        self._room = asyncio.Semaphore(plan.concurrency)
        self._rooms = defaultdict(lambda: _Room(0, 0), {"": _Room()})
        """By user. Group messages have no user, and are not checked."""
        self._quotas: tuple[int, int] | None = None
        """The share of a queue in percent, and the backlog of jobs."""
        self._lanes = [_Lane() for _ in range(LANES)]
        self._users: dict[str, asyncio.Task[None]] = {}
        self._done: set[int] = set()
        """Lines that are done before an earlier one is."""
        self._stopped: BaseException | None = None
        self._is_over = False
        """Nothing more is sent, not even what was read: it was interrupted, or the cluster is gone."""

    async def find_mark(self) -> int:
        """Returns how many lines earlier runs have done. Raises KvraftError."""
        if not self._plan.name:
            return 0
        found = (await self._client.kv.get(MARK_PREFIX + self._plan.name)).kv
        mark = {"lines": 0} if found is None else json.loads(found.value)
        if "crc32" in mark:
            self._checksums[mark["lines"]] = mark["crc32"]
        return int(mark["lines"])

    async def run(self, lines: Iterator[str], first: int) -> None:
        """Sends everything behind the first lines. Raises StoppedError, KvraftError. The mark is set in any
        case."""
        self.counts.done = self.counts.resumed = first
        marking = asyncio.create_task(self._mark_now_and_then())
        sending = [asyncio.create_task(self._send_all(lane)) for lane in self._lanes]
        try:
            try:
                await self._add_all(lines, first)
                for lane in self._lanes:
                    lane.close()
                await asyncio.wait(sending)
            except BaseException:
                # Interrupted, or the file is broken. Wait for calls in flight: the mark must be accurate.
                self._is_over = True
                for lane in self._lanes:
                    lane.close()
                await asyncio.wait(sending)
                raise
        finally:
            marking.cancel()
            await self._mark()
        if self._stopped is not None:
            raise self._stopped

    async def _add_all(self, lines: Iterator[str], first: int) -> None:
        number = checksum = 0
        async for number, line in _numbered(lines):
            checksum = zlib.crc32(line.strip().encode(errors="surrogatepass"), checksum)
            if number >= first and self._checksums.setdefault(number, checksum) != checksum:
                raise OSError(_OTHER_INPUT.format(first))
            if number > first:
                await self._add(number, line)
            if self._stopped is not None:
                break
        if number < first:
            raise OSError(_OTHER_INPUT.format(first))

    async def _add(self, number: int, line: str) -> None:
        if not line.strip():
            self._finish(number)
            return
        try:
            fields = Fields.parse(line, FIELDS, self._plan.ignored_fields)
            message = parse(fields)
        except BadLineError as error:
            self._bad(number, str(error), None)
            return
        fields.refuse_unknown(number)
        await self._room.acquire()
        destination = f"g:{message.group}" if message.group else f"u:{message.to}"
        self._lanes[zlib.crc32(destination.encode()) % LANES].add(number, message)

    # --- lanes ----------------------------------------------------------------------------------

    async def _send_all(self, lane: _Lane) -> None:
        """Sends a lane's messages in order, and batches those that are waiting."""
        while batch := await lane.take():
            try:
                waiting, backoff_s = batch, RETRY_S
                while waiting and not self._is_over:
                    before, waiting = len(waiting), await self._send(waiting, backoff_s)
                    backoff_s = min(2 * backoff_s, RETRY_S_MAX) if len(waiting) == before else RETRY_S
            except Exception as error:  # noqa: BLE001 - whatever it is, it ends the import
                self._stopped, self._is_over = self._stopped or error, True
            finally:
                for _ in batch:
                    self._room.release()

    async def _send(self, waiting: Waiting, backoff_s: float) -> Waiting:
        """Makes one call. Returns the messages that did not fit in it, after those for full queues."""
        results = await self._patiently([message for _, message in waiting])
        full: Waiting = []
        for (number, message), result in zip(waiting, results, strict=False):
            if isinstance(result, library.KvraftError):
                is_full = result.reason == "QUEUE_FULL"
                if is_full and self._plan.full_queues is Policy.WAIT:
                    full.append((number, message))
                elif is_full and self._plan.full_queues is Policy.SKIP:
                    self._skip(number, "the queue is full")
                else:
                    self._bad(number, str(result), result)
                continue
            self._check_queued(number, result)
            self.counts.duplicates += result.duplicate
            self.counts.sent += not result.duplicate
            self._finish(number)
        if full:
            self.counts.waiting += len(full)
            await asyncio.sleep(backoff_s)
            self.counts.waiting -= len(full)
        return full + waiting[len(results) :]

    async def _patiently(
        self, messages: list[library.OutgoingMessage]
    ) -> list[library.SendResult | library.KvraftError]:
        """Sends the first messages, and returns their results. Retries while the cluster is unavailable."""
        maybe_applied = False
        gives_up_s = time.monotonic() + self._plan.patience_s
        backoff_s = RETRY_S
        while True:
            sizes = list(accumulate(len(each.payload) for each in messages))
            messages = messages[: bisect_left(sizes, self._call_bytes) + 1]
            size_bytes = sizes[len(messages) - 1]
            try:
                if self._plan.register:
                    users = {user for each in messages for user in (each.sender_id, each.to) if user}
                    await asyncio.gather(*map(self._known, users))
                # Messages in doubt may be queued already, and only a retry settles them.
                is_checked = self._plan.full_queues is not Policy.SKIP and not maybe_applied
                if is_checked and not (messages := await self._fitting(messages)):
                    return [library.ResourceExhausted(_NO_ROOM, reason="QUEUE_FULL")]
                results = await self._client.messages.send_in_order(messages)
                _check_settled(results, maybe_applied=maybe_applied)
            except (
                library.Unavailable,
                library.DeadlineExceeded,
                library.OutcomeUnknown,
                library.ResourceExhausted,
            ) as error:
                # Sent again, those that were accepted are found to be duplicates.
                if self._is_over or time.monotonic() >= gives_up_s:
                    if maybe_applied:
                        mark_partial(error)
                    raise
                maybe_applied |= error.applied == "unknown"
                if isinstance(error, library.DeadlineExceeded | library.OutcomeUnknown):
                    self._call_bytes = min(self._call_bytes, max(size_bytes // 4, CALL_BYTES_MIN))
            else:
                self._call_bytes += size_bytes // (8 * LANES)
                return results
            await asyncio.sleep(max(0.0, min(backoff_s, gives_up_s - time.monotonic())))
            backoff_s = min(2 * backoff_s, RETRY_S_MAX)

    async def _fitting(self, messages: list[library.OutgoingMessage]) -> list[library.OutgoingMessage]:
        """Returns the first messages that no device will miss. The cluster accepts one if any has room."""
        sizes = [math.ceil((_OVERHEAD_BYTES + len(each.payload)) / _SLOT_BYTES) for each in messages]
        needed = sum(sizes)
        users = list({each.to for each in messages if self._rooms[each.to].left_for(each) < needed})
        fill_together = dict(zip(users, await asyncio.gather(*map(self._read_room, users)), strict=True))
        for count, message in enumerate(messages):
            room = self._rooms[message.to]
            if room.left_for(message) < sizes[count] and not fill_together[message.to]:
                return messages[:count]
            room.take(sizes[count])
        return messages

    async def _read_room(self, user_id: str) -> bool:
        """Updates `_rooms`, and returns whether the user's queues are equally full."""
        queues: tuple[library.Queue, ...] = ()
        with contextlib.suppress(library.InvalidArgument, library.NotFound, library.PermissionDenied):
            queues = (await self._client.messages.queues(user_id)).queues
            if len(queues) > 1 and self._quotas is None:
                found = await self._client.admin.quotas()
                self._quotas = found.quotas.queue_share_percent or 100, found.backlog_jobs
        room = self._rooms[user_id] = _Room()
        for queue in queues if len(queues) > 1 else ():
            room.limit_to(queue, *self._quotas or _QUOTAS_DEFAULT)
        return len({(q.live + q.scheduled + q.dead_letters, q.live_bytes, q.jobs) for q in queues}) == 1

    async def _known(self, user_id: str) -> None:
        """Every user has a device from now on."""
        task = self._users.get(user_id)
        # One that failed is tried again: it may have been the cluster.
        if task is None or (task.done() and task.exception() is not None):
            task = self._users[user_id] = asyncio.create_task(self._register(user_id))
        await asyncio.shield(task)

    async def _register(self, user_id: str) -> None:
        with contextlib.suppress(library.InvalidArgument):  # the send fails too, and reports the line
            with contextlib.suppress(library.NotFound):
                if devices := (await self._client.sessions.list_devices(user_id)).devices:
                    self._rooms[user_id] = _Room(0, 0) if len(devices) > 1 else _Room()
                    return
            self._rooms[user_id] = _Room()
            registered = await self._client.sessions.register_device(user_id, self._plan.device_id)
            self.counts.users += registered.created

    # --- what is done ---------------------------------------------------------------------------

    def _bad(self, number: int, why: str, cause: BaseException | None) -> None:
        if self._plan.bad_lines is Policy.SKIP:
            self._skip(number, why)
            return
        stopped = StoppedError(number, why)
        stopped.__cause__ = cause
        # What was read before it is still sent.
        self._stopped = self._stopped or stopped

    def _check_queued(self, number: int, result: library.SendResult) -> None:
        """Reports an accepted message that has missed queues. Sending it again would be a duplicate, so the
        import cannot wait for a full one. It makes no further call, but those in flight may miss it too."""
        is_post = result.outcome == library.SendOutcome.QUEUED and result.queued_devices == 0
        is_unconfirmed = is_post or result.pending_members > 0
        self.counts.unconfirmed += is_unconfirmed
        if result.duplicate:
            return
        if full := [
            f"{each.user_id}/{each.device_id}" for each in result.device_results or () if each.queue_full
        ]:
            why = f"it was accepted, but has missed the full queues of {', '.join(full)}; no rerun resends it"
            if self._plan.full_queues is Policy.SKIP or isinstance(self._stopped, MissedQueueError):
                self._tell(f"line {number:,}: {why}")
            else:
                self._stopped, self._is_over = MissedQueueError(number, why), True
        elif result.queued_devices == 0 and not is_unconfirmed:
            self._tell(f"line {number:,} was accepted but not queued for any device ({result.outcome})")

    def _skip(self, number: int, why: str) -> None:
        self.counts.skipped += 1
        self._tell(f"line {number:,} is skipped: {why}")
        self._finish(number)

    def _finish(self, number: int) -> None:
        self._done.add(number)
        while self.counts.done + 1 in self._done:
            self._checksums.pop(self.counts.done, None)
            self.counts.done += 1
            self._done.remove(self.counts.done)

    async def _mark_now_and_then(self) -> None:
        while True:
            await asyncio.sleep(MARK_EVERY_S)
            await self._mark()

    async def _mark(self) -> None:
        if not self._plan.name or self.counts.done == self.counts.resumed:
            return
        mark = json.dumps({"lines": self.counts.done, "crc32": self._checksums[self.counts.done]}).encode()
        try:
            await self._client.kv.put(MARK_PREFIX + self._plan.name, mark)
        except library.KvraftError:
            # The next one, or else the next run, sends some lines once more, which does no harm.
            return


async def _numbered(lines: Iterator[str]) -> AsyncIterator[tuple[int, str]]:
    """Yields the lines from 1 on. Reading may take as long as it likes: it holds up nothing else."""
    number = 0
    while chunk := await asyncio.to_thread(_read_chunk, lines):
        for line in chunk:
            number += 1
            yield number, line


def _read_chunk(lines: Iterator[str]) -> list[str]:
    chunk, characters = [], 0
    for line in itertools.islice(lines, LINES_AT_ONCE):
        chunk.append(line)
        if (characters := characters + len(line)) >= CALL_BYTES_MAX:
            break
    return chunk


def _check_settled(results: list[library.SendResult | library.KvraftError], *, maybe_applied: bool) -> None:
    """Raises OutcomeUnknown if a failed message may have been stored, so that it is not taken for a bad line.
    `maybe_applied`: an earlier call had an unknown outcome, which only the message's own cell can settle."""
    for error in (each for each in results if isinstance(each, library.KvraftError)):
        is_unchecked = isinstance(error, library.Unavailable) or error.reason in ("OVERLOADED", "NO_SPACE")
        if error.applied == "unknown" or (maybe_applied and is_unchecked):
            raise library.OutcomeUnknown(
                f"A message may have been stored [{error.reason}].", reason=error.reason
            )
