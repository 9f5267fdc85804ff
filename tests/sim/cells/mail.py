"""Invariants 4 and 5: queues and requests, and what steady users must end up with.

A retry need not return the first result if that was a refused send or has been erased. A send is accepted
again only if its sender's ID was both erased and reused since, and is then checked as a new message.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.answers import encode_answer
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.core import keys
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.node.cells.request_ids import is_repeatable
from kvraft.v1 import message_pb2
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.workload import DEVICES, STEADY, TEAM, request_of
from tests.sim.history import Violation

_QUEUES = {keys.entry_key(keys.queue_key(*device), 0)[:-8]: device for device in DEVICES}
_NOT_FINAL = (Reason.ERASURE_IN_PROGRESS, Reason.SHARD_MOVED, Reason.SHARD_MOVING, Reason.TOO_MUCH_WORK)
_SKEW_MS = 1_000
"""An erasure in a sharded cluster also covers the messages that are dated this much later."""
_OF_EACH_CELL = ("lease_push_entries", "acknowledge_push_entries", "renew_gateway_lease")


def parts_of(answer: Answer) -> tuple[Answer, ...]:
    return answer.result.answers if isinstance(answer.result, ListResult) else (answer,)


def _name(part: Command) -> bytes | None:
    """Identifies a client's command wherever it is routed. None for one that may be applied again."""
    kind = part.WhichOneof("command")
    if (
        kind not in ("user_data", "of_owner", "put", "grant_lease")
        or part.user_data.WhichOneof("command") in _OF_EACH_CELL
    ):
        return None
    if is_repeatable(part):
        return None
    return getattr(part, kind).SerializeToString(deterministic=True)


def _essence(part: Command, answer: Answer) -> object:
    """Returns what every response to a command must agree on. A refused send leaves no record."""
    if isinstance(answer.result, Failed) and answer.result.reason is Reason.ANSWER_ERASED:
        return None
    if not part.user_data.HasField("send_message"):
        return encode_answer(answer)
    return answer.result.packed[1:18] if isinstance(answer.result, SendResult) else None


class Accepted(NamedTuple):
    """Identifies a message. A retry is a new one, with the same ID, once its sender's ID is reused."""

    message_id: str
    revision: int


@dataclass
class Sent:
    """An accepted message."""

    number: int
    """Its position among all accepted messages."""
    time: tuple[int, int]
    """Its accept time and revision, which tell the owners of the sender's ID apart."""
    payload: bytes | None
    """None once it is deleted."""
    group_id: str
    followers: set[str]
    """The users whom an edit reaches: not those who have left the group since."""
    earlier: list[bytes] = field(default_factory=list)
    """The payloads before edits, which the others may keep."""
    departed: set[str] = field(default_factory=set)
    """The users who have left its group since."""

    def shown(self, user_id: str, found: bytes | None) -> bytes | None:
        """Returns the payload that a user's history must show, given the one that it does."""
        is_kept = self.payload is not None and user_id not in self.followers and found in self.earlier
        return found if is_kept else self.payload


class Mail:
    """Observes the entries. Every method raises Violation."""

    def __init__(self, world: World, *, drops_receipts: bool) -> None:
        """`drops_receipts`: the outbox is small enough to fill."""
        self._world = world
        self._drops_receipts = drops_receipts
        self._results, self._refused = defaultdict(list), set()
        self._members = defaultdict(set)
        self._taken_prekeys = set()
        self.last_seqs = {}
        self.sent: dict[Accepted, Sent] = {}
        self._by_id: dict[str, list[Sent]] = defaultdict(list)
        self.history = defaultdict(list)
        """Messages by user and peer or group."""
        self.last_erase_ms = 0
        """Of the erasures since the cluster became sharded."""
        self._owed, self._queued = Counter(), Counter()
        """By device and message or receipt."""
        self._arrivals = defaultdict(list)
        """Messages by device and the user or group that they were sent to."""
        self._scheduled = {}
        """The sender of each scheduled message."""
        self._erased, self._reused = {}, {}
        """By user: the time and revision of the last erasure, and of the last reuse of the ID."""
        self._receipts = set()
        """The device, its owner and the receipt."""
        self._live = {}

    # --- clients ---

    def returned(self, part: Command, answer: Answer) -> None:
        name = _name(part)
        if name and (essence := _essence(part, answer)) and essence not in self._results.get(name, ()):
            raise Violation(f"5: {part} returned {answer}, which is not its first result")

    def refused(self, part: Command) -> None:
        """Notes that every attempt of a command was reported as not applied."""
        if name := _name(part):
            self._refused.add(name)

    # --- entries ---

    def begin(self, cell: Cell, command: Command) -> None:
        self._cell = cell
        self._parts = list(command.list.commands) if command.HasField("list") else [command]
        self._is_move = self._parts[0].cell.HasField("shard")

    def write(self, key: bytes, row: bytes | None, previous: bytes | None) -> None:
        if self._is_move:
            return
        if key.startswith(keys.ERASING) and (machine := self._cell.leader.machine).shards:
            self.last_erase_ms = max(self.last_erase_ms, machine.clock_ms)  # its last command dates it
        if device := _QUEUES.get(key[:-8]):
            if previous is None:
                self._append(device, keys.seq_of_row(key), row)
            elif row is None:
                self._remove(device, self._live.pop((device, keys.seq_of_row(key))))

    def _append(self, device: tuple[str, str], seq: int, row: bytes) -> None:
        last = self.last_seqs.get(device, 0)
        if seq <= last or (device[0] in STEADY and last and seq != last + 1):
            raise Violation(f"4: {device} got message {seq} after {last}")
        self.last_seqs[device] = seq
        entry = EntryRow.decode(row)
        message = self._live[device, seq] = queues.message_of(self._cell.state, entry)
        if message.content_type == message_pb2.CONTENT_TYPE_RECEIPT:
            receipt = message_pb2.Receipt.FromString(message.payload)
            for message_id in receipt.message_ids:
                self._append_receipt(device, (message_id, receipt.user_id, receipt.device_id))
        elif message.content_type != message_pb2.CONTENT_TYPE_EVENT:
            name = Accepted(message.message_id, entry.revision)
            self._arrivals[device, message.group_id or message.user_id].append(name)
            self._queued[device, name] += 1
            if self._queued[device, name] > 1:
                raise Violation(f"4: {device} got {name} twice")

    def _append_receipt(self, device: tuple[str, str], name: tuple[str, str, str]) -> None:
        """A receipt has only the message ID. Each owner of the sender's ID may have sent that once."""
        self._queued[device, name] += 1
        received = device, self._erased.get(device[0]), name
        if received in self._receipts or self._queued[device, name] > len(self._by_id[name[0]]):
            raise Violation(f"4: {device} got {name} twice")
        self._receipts.add(received)

    def _remove(self, device: tuple[str, str], message: message_pb2.Message) -> None:
        is_acknowledged = self._parts[0].user_data.HasField("acknowledge_messages")
        is_copy = message.user_id not in ("", device[0])
        if is_acknowledged and message.request_receipt and not is_copy and not self._drops_receipts:
            self._world.events["receipt"] += 1
            self._owe((message.message_id, *device), {message.sender_id}, None)

    def end(self, answer: Answer) -> None:
        for part, each in zip(self._parts, parts_of(answer), strict=False):
            name, is_failed = _name(part), isinstance(each.result, Failed)
            if not name or (is_failed and each.result.reason in _NOT_FINAL):
                continue
            if is_failed:
                self._world.events[f"refused with {each.result.reason.name}"] += 1
            if not (essence := _essence(part, each)):
                continue
            if essence in (results := self._results[name]):
                continue
            if results:
                if not self._has_new_sender(part):
                    raise Violation(f"5: {part} was applied again, with {each}")
                self._world.events["retry after its sender's ID was reused"] += 1
            results.append(essence)
            if not is_failed and (kind := part.user_data.WhichOneof("command")):
                self._world.events[kind] += 1
                self._revision = each.revision
                getattr(self, f"_{kind}", lambda *_: None)(request_of(part), each.result)

    def _has_new_sender(self, part: Command) -> bool:
        """Returns whether a sender's ID was both erased and reused since their send was last accepted."""
        message = part.user_data.send_message.message
        earlier = self._by_id.get(message.message_id)
        times = self._erased.get(message.sender_id, ()), self._reused.get(message.sender_id, ())
        return bool(earlier) and earlier[-1].time < min(times)

    # --- the model ---

    def _owe(self, name: object, user_ids: set[str], sending: tuple[str, str] | None) -> None:
        self._owed.update((each, name) for each in DEVICES if each[0] in user_ids and each != sending)

    def _send_message(self, request, result: SendResult) -> None:
        message = request.message
        sender_id, user_id = message.sender_id, message.user_id
        name, time = Accepted(message.message_id, result.revision), (result.accept_ms, result.revision)
        self.sent[name] = Sent(len(self.sent), time, message.payload, message.group_id, set(STEADY))
        self._by_id[message.message_id].append(self.sent[name])
        if request.HasField("deliver_time"):
            self._scheduled[name] = sender_id
        sending = sender_id, message.sender_device_id
        if message.group_id:
            self._owe(name, self._members[message.group_id], sending)
            views = [(each, TEAM) for each in self._members[TEAM] if message.group_id == TEAM]
        else:
            self._owe(name, {user_id}, None)
            if request.copy_to_sender or request.device_payloads:
                self._owe(name, {sender_id}, sending)
            views = {(user_id, sender_id), (sender_id, user_id)}
        for view in views if request.keep_history else ():
            self.history[view].append(name)

    def _register_device(self, request, _) -> None:
        if self._reused.get(request.user_id, ()) < self._erased.get(request.user_id, ()):
            self._reused[request.user_id] = self._cell.leader.machine.clock_ms, self._revision

    _connect_device = _register_device

    def _erase_user(self, request, result) -> None:
        machine = self._cell.leader.machine
        if result.response.existed:
            self._erased[request.user_id] = machine.clock_ms, self._revision
        if result.response.existed and machine.shards:
            self.last_erase_ms = max(self.last_erase_ms, machine.clock_ms)

    def _edit_message(self, request, _) -> None:
        sent = self._by_id[request.message_id][-1]
        sent.earlier.append(sent.payload)
        sent.payload = request.payload

    def _delete_message(self, request, _) -> None:
        self._by_id[request.message_id][-1].payload = None

    def _create_group(self, request, _) -> None:
        self._leave(request.group.group_id, STEADY)
        self._members[request.group.group_id] = {request.owner_id, *request.member_ids}

    def _delete_group(self, request, _) -> None:
        self._leave(request.group_id, set(self._members[request.group_id]))

    def _add_group_members(self, request, _) -> None:
        self._members[request.group_id].update(request.user_ids)

    def _remove_group_members(self, request, _) -> None:
        self._leave(request.group_id, request.user_ids)

    def _leave(self, group_id: str, user_ids) -> None:
        self._members[group_id].difference_update(user_ids)
        for sent in self.sent.values():
            if sent.group_id == group_id:
                sent.followers.difference_update(user_ids)
                sent.departed.update(user_ids)

    def _take_prekeys(self, request, result) -> None:
        for bundle in result.response.bundles:
            for each in bundle.prekeys:
                if (name := (request.user_id, bundle.device_id, each.prekey.key_id)) in self._taken_prekeys:
                    raise Violation(f"5: prekey {name} was given out twice")
                self._taken_prekeys.add(name)

    def _may_be_cancelled(self, name: object, user_id: str) -> bool:
        """A scheduled message is dropped if its sender was erased or either user left the group."""
        if not (sender_id := self._scheduled.get(name)):
            return False
        sent = self.sent[name]
        erased = self._erased.get(sender_id, (0, 0))
        is_erased = sent.time < erased or (self.last_erase_ms > 0 and sent.time[0] < erased[0] + _SKEW_MS)
        return is_erased or sender_id in sent.departed or user_id not in sent.followers

    def check_at_rest(self) -> None:
        if applied := self._refused.intersection(self._results):
            raise Violation(f"5: {min(applied)!r} was applied, but reported as not applied")
        for device, name in (*self._owed, *self._queued):
            owed, queued = self._owed[device, name], self._queued[device, name]
            if not queued and self._may_be_cancelled(name, device[0]):
                continue
            is_message = isinstance(name, Accepted)
            if is_message and name not in self.sent:
                raise Violation(f"4: {device} got {name}, which was never accepted")
            if device[0] in STEADY and owed != queued and (is_message or not self._drops_receipts):
                raise Violation(f"4: {device} got {name} {queued} times instead of {owed}")
        for (device, destination), arrived in self._arrivals.items():
            names = [each for each in arrived if each not in self._scheduled]
            if names != sorted(names, key=lambda each: self.sent[each].number):
                raise Violation(f"6: {device} got the messages to {destination} in the order {names}")
