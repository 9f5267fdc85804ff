"""Hands `reacted` events to connected devices. Only leaders do this work, and none of it is in the log.

The leader of a group's cell calls the other cells in the order of the events. It names the members of a small
group. For a large one it names only the group, and each cell finds the members among its connected users.
Users who may have missed an event, because a call failed or the leader has changed, are asked to synchronize.
Watching devices are notified by the same route when a group's new messages have displaced old ones.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Protocol, TypeVar

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.receipts import request_to_synchronize
from kvraft.internal.v1.cell_peer_pb2 import HandOverRequest
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.core import group_rows, keys, placement
from kvraft.machine.users.core.space import Touched
from kvraft.machine.users.history import history_rows, journal, reaction_reads
from kvraft.machine.users.messages.reactions import blocks_author
from kvraft.node.cells.breaker import Breaker
from kvraft.node.cells.frames import Frames
from kvraft.node.cells.host import RoutingHost
from kvraft.node.cells.links import Links
from kvraft.node.cells.local_node import LocalNode
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message

T = TypeVar("T")
NAMED_MAX = 32
"""The most members of a small group. Naming them spares the cells that have none, but reads each member."""
WAITING_MAX = 1_000
"""The most queued events of one group for one cell. Further ones count as missed."""
MISSED_MAX = 100_000
"""The most users and large groups that await a request to synchronize. It bounds memory while a cell is
unreachable."""
REMEMBERED_S = 15.0
"""How long a follower remembers an event that its leader may not have handed over."""
RETRY_S = 0.5
"""The interval of recovery. It paces the calls to a failing cell, and a user's misses share one request."""
DISPLACEMENTS_S, _TRANSIT_S = 2.0, journal.LATE_MS / 1_000
"""The displacements of this period share a request to synchronize, which then waits for the last message to
reach other cells. A slower message notifies its recipients itself."""
_USERS_AT_ONCE = 1_000
"""Bounds the size of a request to synchronize, and the time for which it occupies the receiving leader."""
_SYNCHRONIZE = Message(event={"synchronize": {}})


class _Host(RoutingHost, Protocol):
    breaker: Breaker
    frames: Frames
    links: Links

    @property
    def is_sharded(self) -> bool: ...

    def serves(self, owner_id: str) -> bool: ...

    def owner_of(self, owner_id: str) -> int: ...

    async def read(self, read: Callable[[StateReader], T]) -> T: ...


class ReactionEvents:
    """The events of one node."""

    def __init__(self, cells: _Host, node: LocalNode) -> None:
        self._cells, self._node = cells, node
        self._waiting: dict[tuple[int, str], deque[tuple[Message, list[str]]]] = {}
        """By cell, and by the group or user that has the reaction. Each has a task."""
        self._missed: dict[str, None] = {}
        """The users who must synchronize. A dict is a set with a fixed order, which simulations need."""
        self._missed_groups: dict[tuple[int, str], None] = {}
        """Large groups, with the cell that has missed an event. An empty ID stands for all of its users."""
        self._recent_s: dict[str, float] = {}
        """On a follower: when each group last had an event."""
        self._displacing: set[str] = set()
        self._recovery: asyncio.Task[None] | None = None

    def publish(self, touched: Touched) -> None:
        """Distributes the `reacted` events of an applied entry. They are the receipts without a device ID."""
        cells = self._cells
        for (owner_id, device_id), encoded in touched.receipts:
            if device_id or not encoded:
                continue
            if not (cells.is_sharded or self._node.replica.deliveries.reaction_devices):
                continue
            event = Message.FromString(encoded)
            if not cells.is_leading:
                if event.group_id:
                    # If this follower becomes the leader soon, it cannot know whether the event was sent.
                    self._recent_s[owner_id] = cells.now_s()
                    self._note_missed(())
            elif event.HasField("event"):
                self._distribute(owner_id, event)
            elif owner_id not in self._displacing:
                self._displacing.add(owner_id)
                cells.spawn(self._report_displacement(owner_id))

    async def _report_displacement(self, group_id: str) -> None:
        await asyncio.sleep(DISPLACEMENTS_S)
        self._displacing.remove(group_id)
        await asyncio.sleep(_TRANSIT_S)
        if not self._cells.has_stopped:
            event = Message(group_id=group_id, event={"synchronize": {"deferrable": True}})
            self._distribute(group_id, event)

    def watch(self, user_id: str, device_id: str) -> bool:
        """Returns whether a device will be notified of the next change that no delivery may show."""
        return self._node.replica.deliveries.watch((user_id, device_id))

    def have_reached(self, user_id: str, for_s: float) -> bool:
        """Returns whether a user is connected, and their groups' cells have kept their leaders and streams
        for this long. Those leaders then know of every event that the user has missed."""
        cells = self._cells
        if user_id not in self._node.replica.deliveries.reaction_devices:
            return False
        if not cells.is_sharded:
            return True
        others = set(map(cells.owner_of, group_rows.of_user(cells.state, user_id))) - {cells.cell_id}
        streams, since_s = cells.frames.streams, cells.now_s() - for_s
        return all(each in streams and streams[each].opened_s <= since_s for each in others)

    def _distribute(self, owner_id: str, event: Message) -> None:
        """Queues an event for the cells of its recipients. A large group's goes to every cell with an empty
        list of users, so the members are not enumerated for each reaction."""
        cells, user_ids = self._cells, [owner_id]
        if event.group_id:
            start, end = keys.member_range(owner_id)
            rows = islice(cells.state.scan(start, end), NAMED_MAX + 1)
            user_ids = [keys.last_part(row_key, start) for row_key, _ in rows]
        by_cell = (
            self._by_cell(user_ids) if len(user_ids) <= NAMED_MAX else {each: [] for each in self._cell_ids()}
        )
        for cell_id, users in by_cell.items():
            if cell_id != cells.cell_id or self._node.replica.deliveries.reaction_devices:
                self._queue((cell_id, owner_id), event, users)

    def _cell_ids(self) -> list[int]:
        """Returns this cell and all that own a shard."""
        cells = self._cells
        return sorted({cells.cell_id, *(cells.shard_map().owners if cells.is_sharded else ())})

    def _by_cell(self, user_ids: Iterable[str]) -> dict[int, list[str]]:
        """Groups users by the cell that serves them now."""
        cells, by_cell = self._cells, dict[int, list[str]]()
        for user_id in user_ids:
            cell_id = cells.cell_id if cells.serves(user_id) else cells.owner_of(user_id)
            by_cell.setdefault(cell_id, []).append(user_id)
        return by_cell

    def _queue(self, channel: tuple[int, str], event: Message, user_ids: list[str]) -> None:
        """Appends an event to its channel, whose one task keeps the events in order."""
        if channel not in self._waiting:
            self._waiting[channel] = deque()
            self._cells.spawn(self._drain(channel))
        if len(self._waiting[channel]) < WAITING_MAX:
            self._waiting[channel].append((event, user_ids))
        else:
            self._note_missed(user_ids, None if user_ids else channel)

    async def _drain(self, channel: tuple[int, str]) -> None:
        """Sends a channel's events in order. After a failure, the recipients of all remaining ones have
        missed them."""
        waiting = self._waiting[channel]
        try:
            while waiting and await self._send(channel[0], *waiting[0]):
                waiting.popleft()
                await asyncio.sleep(0)
        finally:
            del self._waiting[channel]
        if waiting:
            named = {each: None for _, user_ids in waiting for each in user_ids}
            self._note_missed(named, None if all(user_ids for _, user_ids in waiting) else channel)

    async def _send(self, cell_id: int, event: Message, user_ids: list[str]) -> bool:
        """Returns whether a cell has handed an event to all of these users."""
        cells = self._cells
        if cell_id == cells.cell_id:
            attempt = partial(self.hand_over, event, user_ids)
        else:
            request = HandOverRequest(message=event.SerializeToString(), member_ids=user_ids)
            attempt = partial(self._call, cell_id, request)
        for _ in range(2):
            try:
                await attempt()
            except RequestError as error:
                if error.reason is not Reason.NOT_LEADER:  # that refusal names the leader
                    break
            else:
                return True
        return False

    async def _call(self, cell_id: int, request: HandOverRequest) -> None:
        await self._cells.breaker.call(cell_id, lambda: self._cells.links.hand_over(cell_id, request))

    def _note_missed(self, user_ids: Iterable[str], group: tuple[int, str] | None = None) -> None:
        """Records users, or a large group in a cell, that must synchronize, and starts the one recovery task,
        which ends when it is idle. A follower passes nothing: it needs the task only to watch `_recent_s`."""
        self._missed.update(dict.fromkeys(user_ids))
        if group is not None:
            self._missed_groups[group] = None
        if len(self._missed) + len(self._missed_groups) > MISSED_MAX:
            # No record may be dropped: the devices of a cell that is only cut off stay connected, and have no
            # other reason to synchronize. One record for each cell replaces them.
            cell_ids = [*self._by_cell(self._missed), *(cell_id for cell_id, _ in self._missed_groups)]
            self._missed, self._missed_groups = {}, {(cell_id, ""): None for cell_id in cell_ids}
        if self._recovery is None or self._recovery.done():
            self._recovery = self._cells.spawn(self._recover())

    async def _recover(self) -> None:
        """Asks the users who may have missed events to synchronize, until none are left. A new leader also
        asks the groups that had events shortly before its election."""
        cells = self._cells
        while self._missed or self._missed_groups or self._recent_s:
            await asyncio.sleep(RETRY_S)
            if cells.has_stopped:
                return
            for group_id, seen_s in list(self._recent_s.items()):
                if cells.is_leading:
                    self._distribute(group_id, Message(group_id=group_id, event=_SYNCHRONIZE.event))
                if cells.is_leading or cells.now_s() - seen_s > REMEMBERED_S:
                    del self._recent_s[group_id]
            groups, self._missed_groups, cell_ids = self._missed_groups, {}, self._cell_ids()
            # A cell without shards has no users left to ask, and may never respond again.
            for channel in (each for each in groups if each[0] in cell_ids):
                self._queue(channel, Message(group_id=channel[1], event=_SYNCHRONIZE.event), [])
            missed, self._missed = self._missed, {}
            await asyncio.gather(
                *(self._request_synchronization(*each) for each in self._by_cell(missed).items())
            )

    async def _request_synchronization(self, cell_id: int, user_ids: list[str]) -> None:
        """Asks the users of one cell to synchronize, in batches. After a failure, the rest count as missed
        again."""
        for first in range(0, len(user_ids), _USERS_AT_ONCE):
            if not await self._send(cell_id, _SYNCHRONIZE, user_ids[first : first + _USERS_AT_ONCE]):
                self._note_missed(user_ids[first:])
                return
            await asyncio.sleep(0)  # in its own cell, `_send` need not suspend

    async def hand_over(self, event: Message, user_ids: Sequence[str]) -> None:
        """Hands a `reacted` event, or a request to synchronize, to users of this cell or, without any, to the
        members of its group, or to all if it has no group either. The reacting device is skipped. Raises
        RequestError afterwards if this cell does not serve all of these users, so that the caller recovers
        them."""
        cells, hub = self._cells, self._node.replica.deliveries
        served = list(filter(cells.serves, user_ids))
        if not (user_ids or event.group_id):  # in the background, because that may outlast the call
            cells.spawn(self._request_synchronization(cells.cell_id, list(hub.reaction_devices)))
        elif hub.reaction_devices:
            await cells.read_turns.take()  # one entry can have events for many large groups
            found = await cells.read(partial(self._events, event, served if user_ids else None))
            source = event.sender_id, event.sender_device_id
            for user_id, encoded in found.items():
                if event.event.synchronize.deferrable:
                    hub.notify(user_id)
                    continue
                devices = [each for each in hub.reaction_devices.get(user_id, ()) if each != source]
                hub.hand_over_event(encoded, devices)
                if user_id == event.sender_id:
                    hub.check_own_write(source, (event.event.reacted.revision, event.event.reacted.value))
        if len(served) < len(user_ids):
            raise RequestError.of(Reason.SHARD_MOVED)

    def _events(self, event: Message, user_ids: list[str] | None, state: StateReader) -> dict[str, bytes]:
        """Returns what each connected user receives. A group's event differs by user, because it must reveal
        neither a message that they cannot see nor the reaction of someone whom they block."""
        connected = self._node.replica.deliveries.reaction_devices
        candidates = _members(state, event.group_id, connected) if user_ids is None else user_ids
        encoded, found = event.SerializeToString(), dict[str, bytes]()
        for user_id in filter(connected.__contains__, candidates):
            if not event.event.HasField("reacted"):
                found[user_id] = request_to_synchronize(user_id).message.SerializeToString()
            elif event.group_id and not _concerns(state, user_id, event):
                continue
            elif not (event.group_id and reaction_reads.may_block_in_groups(state, user_id)):
                found[user_id] = encoded
            elif (own := _for_blocker(state, user_id, event)) is not None:
                found[user_id] = own
        return found


def _members(state: StateReader, group_id: str, connected: Collection[str]) -> list[str]:
    """Returns at least the connected members of a group, by reading the smaller of the two sets. The group's
    rows decide, because a departure reaches the user's list later."""
    if len(connected) > NAMED_MAX:
        group = group_rows.find(state, group_id)
        if group is None or group.member_count <= len(connected):
            return [] if group is None else group_rows.member_ids(state, group_id)
    listed = (each for each in connected if state.get(keys.user_group_key(each, group_id)) is not None)
    return [each for each in listed if state.get(keys.member_key(group_id, each)) is not None]


def _for_blocker(state: StateReader, user_id: str, event: Message) -> bytes | None:
    """Returns an event whose counts omit those whom a user blocks."""
    viewer = reaction_reads.Viewer(state, history_rows.group_view(user_id, event.group_id))
    if (reactions := viewer.of(event.event.reacted.revision)) is None:
        return None
    own = Message()
    own.CopyFrom(event)
    own.event.reacted.reactions.CopyFrom(reactions)
    return own.SerializeToString()


def _concerns(state: StateReader, user_id: str, event: Message) -> bool:
    """Returns whether a member may see an event. It can overtake its message on the way from another cell."""
    group_id, revision = event.group_id, event.event.reacted.revision
    if user_id != event.sender_id and blocks.rejects(state, user_id, event):
        return False
    is_in_view = reaction_reads.is_in_view(state, history_rows.group_view(user_id, group_id), revision)
    if is_in_view is not None or placement.table(state) is None:
        return bool(is_in_view)
    # The message has not arrived here yet, so the user's join revision and blocks decide.
    joined = int.from_bytes(state.get(keys.user_group_key(user_id, group_id)) or b"")
    return 0 < joined < revision and not blocks_author(state, user_id, group_id, revision)
