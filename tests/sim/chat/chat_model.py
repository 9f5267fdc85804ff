"""The expected history, unread counts and push entries, derived from the accepted commands."""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from kvraft.api.limits import HISTORY_AGE_MS_DEFAULT, HISTORY_MESSAGES_DEFAULT
from kvraft.machine import features
from kvraft.machine.results import Failed, ListResult
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.history import unread as stored_unread
from kvraft.machine.users.queues import push_feed, queues
from kvraft.v1 import contact_pb2, message_pb2, push_pb2
from tests.sim.chat.commands import DEVICES, GROUP, USERS
from tests.sim.history import Violation

_PUSH_REQUESTS = [method.input_type for method in push_pb2.DESCRIPTOR.services_by_name["PushService"].methods]


@dataclass
class Entry:
    revision: int
    accept_ms: int
    sender_id: str
    message_id: str
    payload: bytes
    readers: set[str]
    is_event: bool = False
    is_deleted: bool = False
    earlier: dict[str, bytes] = field(default_factory=dict)
    """The payload that each reader keeps who missed the last edit."""


class Model:
    """Logs are keyed by (user, peer), or by GROUP."""

    def __init__(self) -> None:
        self.happened = Counter()
        self.level = features.LATEST
        """The feature level of the next command."""
        self._users, self._members, self._blocks = set(), set(), {}
        self._has_events = False
        self._logs = defaultdict(list)
        self._retention = {}
        self._seen = Counter()
        """By (user, log): the revision up to which nothing is unread."""
        self._tokens = {}
        self._unclaimed, self._renewed = set(), set()
        """The devices whose token was set below feature level 3, and during their lease."""
        self._unreachable = set()
        self._notified = Counter()
        self._hidden = {}
        """By device: until when its entry is out of the feed, its lease, and the last leased message."""
        self._state, self._revision, self._clock_ms = None, 0, 0

    def apply(self, state, command, answer, clock_ms) -> None:
        """Follows a command that the state machine has just applied to `state`."""
        self._state, self._clock_ms = state, clock_ms
        if isinstance(answer.result, ListResult):
            for each, each_answer in zip(command.list.commands, answer.result.answers, strict=True):
                self.apply(state, each, each_answer, clock_ms)
            return
        if command.expire.user_data:
            self._expire()
        if answer.revision <= self._revision or isinstance(answer.result, Failed):
            return  # a retry, or a command without effect
        self._revision = answer.revision
        kind = command.user_data.WhichOneof("command")
        if kind is not None and _is_ours(request := getattr(command.user_data, kind)):
            self.happened[kind] += 1
            getattr(self, f"_{kind}", lambda *_: None)(request, getattr(answer.result, "response", None))

    # --- users and groups ---

    def _register_device(self, request, _):
        self._users.add(request.user_id)

    def _block_user(self, request, _):
        self._blocks[request.user_id, request.blocked_id] = request.scope

    def _unblock_user(self, request, _):
        del self._blocks[request.user_id, request.blocked_id]

    def _update_user_settings(self, request, _):
        self._retention[request.user_id] = request.settings.history_retention

    def _erase_user(self, request, _):
        user_id = request.user_id
        self._users.remove(user_id)
        self._retention.pop(user_id, None)
        self._blocks = {pair: scope for pair, scope in self._blocks.items() if pair[0] != user_id}
        for peer_id in USERS:
            self._logs[user_id, peer_id].clear()
        for entry in self._logs[GROUP]:
            entry.readers.discard(user_id)
        for device in DEVICES:
            if device[0] == user_id:
                self._tokens.pop(device, None)
        if user_id in self._members:
            self._members.remove(user_id)
            self._announce()

    def _create_group(self, request, _):
        self._has_events = request.group.membership_events
        self._members = {"ann"} | ({"ben"} if ("ben", "ann") not in self._blocks else set())
        self._announce()

    def _update_group(self, request, _):
        self._has_events = request.group.membership_events
        self._retention[GROUP] = request.group.history_retention

    def _add_group_members(self, request, _):
        self._members.update(request.user_ids)
        self._announce()

    def _remove_group_members(self, request, _):
        self._announce()
        self._members.difference_update(request.user_ids)

    def _delete_group(self, *_):
        self._members.clear()
        self._logs[GROUP].clear()
        self._retention.pop(GROUP, None)

    def _announce(self):
        if self._has_events:
            name = f"event-{self._revision}"
            self._append(
                GROUP, Entry(self._revision, self._clock_ms, "", name, b"", set(self._members), True)
            )

    # --- history ---

    def _limits(self, log):
        retention = self._retention.get(GROUP if log == GROUP else log[0])
        age_ms, count = (retention.max_age.ToMilliseconds(), retention.max_messages) if retention else (0, 0)
        if self.level >= features.LASTING_HISTORY:
            return age_ms or sys.maxsize, count or sys.maxsize
        return age_ms or HISTORY_AGE_MS_DEFAULT, count or HISTORY_MESSAGES_DEFAULT

    def _append(self, log, entry):
        self._logs[log].append(entry)
        if len(self._logs[log]) > self._limits(log)[1]:
            del self._logs[log][0]

    def _expire(self):
        for log, entries in self._logs.items():
            age_ms, count = self._limits(log)
            entries[:] = [each for each in entries[-count:] if each.accept_ms + age_ms > self._clock_ms]
        self._hidden = {device: each for device, each in self._hidden.items() if each[0] > self._clock_ms}

    def _readers(self, sender_id, user_id):
        """Returns the users who get a message, by log. An empty `user_id` stands for the group."""
        if not user_id:
            scope = contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
            return {GROUP: {each for each in self._members if self._blocks.get((each, sender_id)) != scope}}
        logs = {(sender_id, user_id): {sender_id}} if sender_id in self._users else {}
        return logs if (user_id, sender_id) in self._blocks else logs | {(user_id, sender_id): {user_id}}

    def _send_message(self, request, _):
        message = request.message
        if not request.keep_history:
            return
        fields = self._revision, self._clock_ms, message.sender_id, message.message_id, message.payload
        for log, readers in self._readers(message.sender_id, message.user_id).items():
            self._append(log, Entry(*fields, readers))
        self._seen[message.sender_id, (message.sender_id, message.user_id) if message.user_id else GROUP] = (
            self._revision
        )

    def _copies(self, request):
        logs = self._readers(request.sender_id, request.user_id)
        return [each for log in logs for each in self._logs[log] if each.message_id == request.message_id]

    def _edit_message(self, request, _):
        for entry in self._copies(request):
            if request.group_id and self.level >= features.MESSAGE_LIFETIME:
                missing = entry.readers - self._readers(request.sender_id, "")[GROUP]
                entry.earlier = {each: entry.earlier.get(each, entry.payload) for each in missing}
            entry.payload = request.payload
        self._queue_event()

    def _delete_message(self, request, _):
        everywhere = [
            each for log in self._logs.values() for each in log if each.message_id == request.message_id
        ]
        for entry in everywhere if self.level >= features.MESSAGE_LIFETIME else self._copies(request):
            entry.payload, entry.is_deleted, entry.earlier = b"", True, {}
        self._queue_event()

    def _queue_event(self):
        for device in DEVICES:
            if all(
                each.entry.revision == self._revision
                for each in queues.live_after(self._state, *device, 0, 0)
            ):
                self._hidden.pop(device, None)  # the queue was empty before the event, which gets a new entry

    def _mark_read(self, request, _):
        view = request.user_id, (request.user_id, request.peer_id) if request.peer_id else GROUP
        self._seen[view] = max(self._seen[view], min(request.through_revision, self._revision))

    # --- push ---

    def _start_over(self, request):
        device = request.user_id, request.device_id
        self._notified[device] = 0
        self._hidden.pop(device, None)

    def _set_push_token(self, request, _):
        device, token = (request.user_id, request.device_id), request.token.token
        if self._tokens.get(device) != token:
            self._start_over(request)
        elif device in self._hidden:
            self._renewed.add(device)
        self._tokens[device] = token
        if push_feed.is_unclaimed(push_feed.find(self._state, *device)):  # below feature level 3
            self._unclaimed.add(device)
        else:
            self._unclaimed.discard(device)
            self._tokens = {key: held for key, held in self._tokens.items() if held != token or key == device}

    def _delete_push_token(self, request, _):
        self._tokens.pop((request.user_id, request.device_id), None)

    _revoke_sessions = _remove_device = _delete_push_token

    def _open_session(self, request, _):
        self._unreachable.discard((request.user_id, request.device_id))

    def _close_session(self, request, _):
        if (request.user_id, request.device_id) not in self._unreachable:
            self._start_over(request)
        self._unreachable.discard((request.user_id, request.device_id))

    def _set_reachability(self, request, _):
        self._start_over(request)
        change = self._unreachable.add if request.is_unreachable else self._unreachable.discard
        change((request.user_id, request.device_id))

    def _lease_push_entries(self, request, response):
        for entry in response.entries:
            device = entry.user_id, entry.device_id
            if device in self._hidden or entry.token.token != self._tokens.get(device):
                raise Violation(f"{device} was leased twice, or with the wrong token: {entry}")
            self._renewed.discard(device)
            until_ms = self._clock_ms + request.lease_duration.ToMilliseconds()
            self._hidden[device] = until_ms, entry.lease_revision, self._newest_seq(device)

    def _acknowledge_push_entries(self, request, _):
        (result,) = request.results
        device = result.user_id, result.device_id
        _, lease_revision, leased_seq = self._hidden.pop(device, (0, 0, 0))
        if lease_revision != result.lease_revision:
            raise Violation(f"{device} was acknowledged without its lease: {result}")
        if result.outcome == push_pb2.PUSH_OUTCOME_SENT:
            self._notified[device] = leased_seq
        elif result.outcome == push_pb2.PUSH_OUTCOME_TOKEN_INVALID:
            if device not in self._renewed:
                del self._tokens[device]
        elif delay_ms := result.retry_delay.ToMilliseconds():
            self._hidden[device] = self._clock_ms + delay_ms, 0, 0

    def _newest_seq(self, device):
        return max((each.seq for each in queues.live_after(self._state, *device, 0, 0)), default=0)

    # --- comparison ---

    def check(self) -> None:
        """Compares the model with the state. Raises Violation."""
        self._check_push()
        for user_id in sorted(self._users):
            self._check_history(user_id)

    def check_rows(self) -> None:
        """Runs the checks of `kvctl check`. Raises Violation."""
        check = StateCheck(self._state)
        while check.step(1_000):
            pass
        if check.findings:
            raise Violation(f"the rows are inconsistent: {check.findings}")

    def _check_push(self):
        ready = Counter((user_id, device_id) for _, user_id, device_id in push_feed.ready(self._state))
        for device in DEVICES:
            row = push_feed.find(self._state, *device)
            if row is None and device in self._unclaimed and self._tokens.get(device) == "shared":
                del self._tokens[device]  # which of them keeps it is unspecified
            if (row and row.token.token) != self._tokens.get(device):
                raise Violation(f"{device} should have the token {self._tokens.get(device)}, and has {row}")
            newest_seq = self._newest_seq(device)
            if device not in self._tokens:
                self._unreachable.discard(device)
            is_reachable = sessions.find(self._state, *device) and device not in self._unreachable
            is_waiting = device in self._tokens and newest_seq and not is_reachable
            if not is_waiting:
                self._hidden.pop(device, None)
            is_owed = is_waiting and newest_seq > self._notified[device] and device not in self._hidden
            if ready[device] > bool(is_waiting and device not in self._hidden) or (
                is_owed and not ready[device]
            ):
                raise Violation(
                    f"{device} has {ready[device]} push entries with message {newest_seq} waiting"
                )

    def _check_history(self, user_id):
        places = {(user_id, peer_id): history_rows.direct(user_id, peer_id) for peer_id in USERS}
        places[GROUP] = history_rows.group_view(user_id, GROUP)
        activity, direct_unread = [], 0
        total, uncounted = stored_unread.find(self._state, keys.user_key(user_id))
        for log, place in places.items():
            expected = [each for each in self._logs[log] if user_id in each.readers]
            conversation = conversations.find(self._state, place)
            if (conversation is None) != (not expected):
                raise Violation(f"{user_id} should see {expected} in {log}, and has {conversation}")
            if conversation is not None:
                count = self._check_conversation(user_id, log, conversation, expected)
                is_stored = log != GROUP and (not uncounted or place.name < uncounted)  # not below level 3
                direct_unread += count if is_stored else 0
                activity.append((expected[-1].revision, place.name))
        listed = [
            place.name
            for _, place in conversations.by_activity(self._state, user_id)
            if conversations.find(self._state, place)
        ]
        if listed != [name for _, name in sorted(activity, reverse=True)]:
            raise Violation(f"the conversations of {user_id} are listed as {listed}, not by {activity}")
        if total != direct_unread:
            raise Violation(f"{user_id} has an unread total of {total}, not {direct_unread}")

    def _check_conversation(self, user_id, log, conversation, expected):
        shown = [conversations.to_proto(each) for each in conversation.entries()]
        found = [
            (each.revision, each.message.message_id, each.message.payload, each.deleted) for each in shown
        ]
        if found != [
            (each.revision, each.message_id, each.earlier.get(user_id, each.payload), each.is_deleted)
            for each in expected
        ]:
            raise Violation(f"the history of {user_id} in {log} is {found}, not {expected}")
        revisions = [each.revision for each in expected]
        cursor = revisions[self._revision % len(revisions)] - self._revision % 2
        older = [each.revision for each in conversation.entries(0, cursor, reverse=True)]
        if older[::-1] + [each.revision for each in conversation.entries(cursor)] != revisions:
            raise Violation(f"paging from {cursor} does not cover the history of {user_id} in {log}")
        seen = self._seen[user_id, log]
        unread = sum(each.revision > seen and not each.is_event and not each.is_deleted for each in expected)
        if conversation.unread_count() != unread:
            raise Violation(f"{user_id} has {conversation.unread_count()} unread in {log}, not {unread}")
        message = message_pb2.Message(
            sender_id=user_id, **{"group_id": log} if log == GROUP else {"user_id": log[1]}
        )
        delivery = message_pb2.Delivery.FromString(
            conversations.encoded_unread(self._state, user_id, message.SerializeToString())
        )
        if delivery.unread.count != unread and (delivery.HasField("unread") or log != GROUP):
            raise Violation(f"a delivery to {user_id} has {delivery.unread} in {log}, not {unread} unread")
        return unread


def _is_ours(request) -> bool:
    """Returns whether a command is one of `Commands`, and not of another workload in the same run."""
    request = getattr(request, "message", None) or getattr(request, "group", None) or request
    names = getattr(request, "user_id", ""), getattr(request, "group_id", "")
    return names[0] in USERS or names[1] == GROUP or request.DESCRIPTOR in _PUSH_REQUESTS
