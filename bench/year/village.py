"""A messenger's users, applied directly to the state machine in simulated time.

Each user sends 20 messages of 60 bytes a day, in exchanges of 1 to 5, with the chat SDK's options. A quarter
go to groups of 4 to 21. Phones connect for each exchange, and get push notifications in between. A third of
the users have a second device that never returns. Each week, a guest writes to a user and is erased.
"""

from __future__ import annotations

import heapq
import itertools
import random
import time
import uuid
import zlib
from collections.abc import Callable
from functools import partial
from typing import Any

from kvraft.api.limits import DAY_MS
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.users import due
from kvraft.machine.users.queues import push_feed, queues
from kvraft.node.settings import NodeSettings
from kvraft.raft.types import Index, Term
from kvraft.storage.state import LayeredState

USERS, MESSAGES_PER_DAY, PAYLOAD_BYTES = 21, 20, 60
GROUP_SHARE, GROUP_SIZES = 0.25, (4, 4, 5, 5, 6, 8, 8, 12, 21)
_LEASE_ID, _SESSION_S = 5, 120


def _new_id(chance: random.Random) -> str:
    return str(uuid.UUID(bytes=chance.randbytes(16), version=4))


_chance = random.Random(7)
_SUFFIXES = [_new_id(_chance)[8:] for _ in range(USERS + len(GROUP_SIZES))]
PHONE, _BROWSER = _new_id(_chance), _new_id(_chance)
_GROUPS = [_chance.sample(range(USERS), size) for size in GROUP_SIZES]


def prefix(village: int) -> str:
    """Returns the first 8 characters of the UUIDs of a village's users and groups."""
    return f"{zlib.crc32(b'village %d' % village):08x}"


def name(village: int, number: int) -> str:
    """Returns the ID of a user or, from the number `USERS`, of a group."""
    return prefix(village) + _SUFFIXES[number]


class Replica:
    """A state and its machine. Each command is a log entry of its own, as at a moderate load."""

    def __init__(self, state: LayeredState, now_ms: float = 0) -> None:
        self.state, self.machine = state, Machine(state)
        state.history.begin(self.machine.revision, NodeSettings().history_limits)
        self.now_ms = now_ms or self.machine.clock_ms
        self.entries = self.log_bytes = 0
        self.apply_s = self._renewal_ms = 0.0

    def apply(self, **command: Any) -> Any:
        """Returns the response to a command for user data."""
        group = {"commands": [Command(**command).SerializeToString()]}
        entry = CommandBatch(version=BATCH_VERSION, time_ms=int(self.now_ms), groups=[group])
        data, began_s = entry.SerializeToString(), time.thread_time()
        (applied,) = filter(None, self.machine.apply(data, 1))
        self.state.history.record(self.machine.changes, self.machine.clock_ms)
        self.state.mark_applied(Index(self.state.applied.index + 1), Term(1))
        self.apply_s += time.thread_time() - began_s
        self.entries, self.log_bytes = self.entries + 1, self.log_bytes + len(data)
        result = applied.answers[0].result
        if isinstance(result, Failed):
            raise RuntimeError(f"{command} failed: {result}")
        return result.response if isinstance(result, UserDataResult) else None

    def do(self, kind: str, **request: Any) -> Any:
        return self.apply(user_data={kind: request})

    def connect(self, user_id: str, device_id: str) -> int:
        """Opens a session as the chat SDK does, and returns its epoch."""
        if self.now_ms >= self._renewal_ms:
            self.do("renew_gateway_lease", lease_id=_LEASE_ID)
            self._renewal_ms = self.now_ms + 5_000
        options = {"lease_id": _LEASE_ID, "may_register": True, "ephemeral_read_receipts": True}
        self.do("connect_device", user_id=user_id, device_id=device_id, **options)
        return self.machine.revision

    def expire(self) -> None:
        """Does what the leader would find due."""
        while due.exists(self.state, int(self.now_ms), features.LATEST):
            self.apply(expire={"term": 1, "user_data": True})


def found(replica: Replica, *, has_absent_devices: bool, absent_after_s: int) -> None:
    """Creates village 0 in an empty state."""
    replica.machine.initialize(features.LATEST)
    if absent_after_s:
        replica.do("update_quotas", absent_after={"seconds": absent_after_s})
    users = [name(0, number) for number in range(USERS)]
    for number, user_id in enumerate(users):
        for device_id in (PHONE, _BROWSER) if has_absent_devices and number % 3 == 0 else (PHONE,):
            epoch = replica.connect(user_id, device_id)
            replica.do("close_session", user_id=user_id, device_id=device_id, epoch=epoch)
        for other in users[:number] + users[number + 1 :]:
            replica.do("update_contact", user_id=user_id, update={"contact": {"contact_id": other}})
    for number, (owner, *others) in enumerate(_GROUPS, USERS):
        members = {"owner_id": users[owner], "member_ids": [users[each] for each in others]}
        replica.do("create_group", group={"group_id": name(0, number)}, **members)


def set_push_tokens(replica: Replica, villages: int) -> None:
    for village, number in itertools.product(range(villages), range(USERS)):
        token = {"provider": "apns", "token": 2 * name(village, number)}
        replica.do("set_push_token", user_id=name(village, number), device_id=PHONE, token=token)


def remove_push_tokens(replica: Replica) -> None:
    """Prepares village 0 for copying, which cannot rename the hashes of its tokens."""
    for number in range(USERS):
        replica.do("delete_push_token", user_id=name(0, number), device_id=PHONE)


class Chat:
    """The users' activity. `stretch` slows their reactions, so that they have as many exchanges in progress
    as `stretch` times more users would."""

    def __init__(self, replica: Replica, villages: int = 1, stretch: float = 1) -> None:
        self._replica, self._villages, self._stretch = replica, villages, stretch
        self._chance, self._order = random.Random(replica.machine.revision), itertools.count()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._epochs: dict[str, int] = {}
        self._unread: set[tuple[str, str]] = set()
        self.sent = 0
        self._after(0, self._exchange)
        self._after(0, self._guest)

    def run(self, seconds: float) -> None:
        replica = self._replica
        end_ms = replica.now_ms + 1_000 * seconds * self._stretch
        while self._events[0][0] <= end_ms:
            replica.now_ms, _, event = heapq.heappop(self._events)
            event()
        replica.now_ms = end_ms
        self._push()
        replica.expire()

    def stop(self) -> None:
        """Closes the sessions."""
        for user_id in list(self._epochs):
            self._disconnect(user_id)

    def _after(self, seconds: float, event: Callable[..., None], *arguments: object) -> None:
        due_ms = self._replica.now_ms + 1_000 * seconds * self._stretch
        call: Callable[[], None] = partial(event, *arguments)
        heapq.heappush(self._events, (due_ms, next(self._order), call))

    def _exchange(self) -> None:
        chance, delay_s = self._chance, 0.0
        exchanges_per_s = self._stretch * self._villages * USERS * MESSAGES_PER_DAY / 3 / 86_400
        self._after(chance.expovariate(exchanges_per_s), self._exchange)
        village, group_id = chance.randrange(self._villages), ""
        if chance.random() < GROUP_SHARE:
            group = chance.randrange(len(_GROUPS))
            numbers, group_id = _GROUPS[group], name(village, USERS + group)
        else:  # close contacts write more often, by Zipf's law
            (distance,) = chance.choices(range(1, 11), [1 / each for each in range(1, 11)])
            numbers = [first := chance.randrange(USERS), (first + distance) % USERS]
        members = [name(village, number) for number in numbers]
        pair = chance.sample(members, 2)
        for _ in range(chance.randint(1, 5)):
            self._after(delay_s, self._say, *chance.sample(pair, 2), group_id, members)
            delay_s += chance.expovariate(1 / 30)

    def _say(self, sender: str, partner: str, group_id: str, members: list[str]) -> None:
        """The partner reads at once. The other members read minutes later, whatever has arrived by then."""
        self._send(sender, {"group_id": group_id} if group_id else {"user_id": partner})
        self._after(0.1, self._read, partner, group_id, sender)
        self._after(0.2, self._acknowledge, sender)
        for member in members:
            if member not in (sender, partner) and (member, group_id) not in self._unread:
                self._unread.add((member, group_id))
                self._after(self._chance.expovariate(1 / 120), self._read, member, group_id, sender)

    def _send(self, sender: str, to: dict[str, str]) -> None:
        message = {
            "message_id": _new_id(self._chance),
            "sender_id": sender,
            "sender_device_id": PHONE,
            "content_type": "CONTENT_TYPE_OPAQUE",
            "payload": self._chance.randbytes(PAYLOAD_BYTES),
            "request_receipt": True,
        }
        self._replica.do(
            "send_message", message=message | to, keep_history=True, copy_to_sender="user_id" in to
        )
        self.sent += 1

    def _read(self, user_id: str, group_id: str, peer_id: str) -> None:
        self._unread.discard((user_id, group_id))
        self._acknowledge(user_id)
        where = {"group_id": group_id} if group_id else {"peer_id": peer_id}
        revision = self._replica.machine.revision
        self._replica.do("mark_read", user_id=user_id, device_id=PHONE, through_revision=revision, **where)

    def _acknowledge(self, user_id: str) -> None:
        replica = self._replica
        if user_id not in self._epochs:
            self._epochs[user_id] = replica.connect(user_id, PHONE)
            self._after(_SESSION_S, self._disconnect, user_id)
        if (queue := queues.find(replica.state, user_id, PHONE)).live:
            device = {"user_id": user_id, "device_id": PHONE, "epoch": self._epochs[user_id]}
            replica.do("acknowledge_messages", **device, through_seq=queue.next_seq - 1)

    def _disconnect(self, user_id: str) -> None:
        if epoch := self._epochs.pop(user_id, 0):
            self._replica.do("close_session", user_id=user_id, device_id=PHONE, epoch=epoch)

    def _push(self) -> None:
        if any(self._replica.state.scan(*push_feed.READY)):
            leased = self._replica.do("lease_push_entries", max_entries=100, lease_duration={"seconds": 60})
            fields = ("user_id", "device_id", "lease_revision")
            results = [{field: getattr(entry, field) for field in fields} for entry in leased.entries]
            self._replica.do("acknowledge_push_entries", results=results)

    def _guest(self) -> None:
        self._after(7 * DAY_MS / 1_000 / self._villages / self._stretch, self._guest)
        village = self._chance.randrange(self._villages)
        guest = prefix(village) + _new_id(self._chance)[8:]
        self._replica.do("register_device", user_id=guest, device_id=PHONE)
        self._send(guest, {"user_id": name(village, self._chance.randrange(USERS))})
        self._replica.do("erase_user", user_id=guest)
