"""What users expect of their queues, histories, groups and files, according to docs/guides.

An effect is addressed to an `Account`, not to an ID, so nothing reaches the next owner of an erased ID.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from math import inf

from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT_AND_GROUPS
from tests.sim.differential import steps
from tests.sim.differential.delays import Effects, Outcome, Value
from tests.sim.differential.steps import DEVICES, PERIOD_S, is_group

ACCEPTED = "OK"


def change_name(message: str, payload: str | None) -> str:
    return f"{message} deleted" if payload is None else f"{message} edited to {payload}"


def read_name(reader: str, message: str) -> str:
    return f"{reader} read {message}"


def receipt_name(user: str, device: str, messages: Iterable[str]) -> str:
    return f"{user}/{device} received {','.join(messages)}"


def membership_name(group: str, change: str, users: Iterable[str], actor: str) -> str:
    return f"{group}: {change} {','.join(users)} by {actor or 'the application'}"


@dataclass(eq=False)
class Copy:
    """A message or event in a queue."""

    queued: Outcome
    payload: Value
    send: steps.Send | None
    collapse_key: object


@dataclass(eq=False)
class Entry:
    """An entry of a history. An event has no sender, and a deleted message no payload."""

    name: str
    index: int
    sender: str
    payload: str | None
    is_trimmed: bool = False
    reactions: dict[str, Value] = field(default_factory=lambda: defaultdict(Value))
    """By user."""
    imported_reactions: set[str] = field(default_factory=set)
    """The users whose reaction an import has named."""

    @property
    def counts(self) -> bool:
        return bool(self.sender) and self.payload is not None


@dataclass(eq=False)
class Log:
    """The history of a group, or one side of a direct conversation."""

    entries: dict[str, Entry] = field(default_factory=dict)

    def append(self, name: str, sender: str, retention: int) -> Entry:
        self.entries[name] = Entry(name, len(self.entries), sender, name if sender else "")
        self.trim(retention)
        return self.entries[name]

    def trim(self, retention: int) -> None:
        for entry in list(self.entries.values())[: -retention or 0]:
            entry.is_trimmed = True

    def change(self, step: steps.Change) -> None:
        if entry := self.entries.get(step.message):
            entry.payload = step.payload


@dataclass(eq=False)
class View:
    """A user's conversation."""

    log: Log
    shown: dict[str, Outcome] = field(default_factory=dict)
    marker: Entry | None = None
    earlier_markers: frozenset[str] = frozenset()
    """Those in deleted groups with the same ID. One may remain, and then precedes every entry."""
    seen_index: int = -1
    """Of the marker or the user's last message, whichever is later."""
    edits: dict[str, list[tuple[str, Outcome]]] = field(default_factory=lambda: defaultdict(list))
    """By group message: the edits made while the user was a member."""

    def payloads(self, entry: Entry, *, is_leaving: bool) -> set[str | None]:
        """Returns what a group's entry may show. Until a departure arrives, that includes older texts."""
        if not entry.sender or entry.payload is None:
            return {entry.payload}
        possible = {entry.name}
        for payload, outcome in self.edits[entry.name]:
            if outcome.is_possible:
                possible = {payload} if outcome.is_certain and not is_leaving else {*possible, payload}
        return possible

    def entries(self) -> list[tuple[Entry, Outcome]]:
        """Returns the entries that the user may see."""
        pairs = ((self.log.entries[name], outcome) for name, outcome in self.shown.items())
        return [(entry, outcome) for entry, outcome in pairs if outcome.is_possible and not entry.is_trimmed]

    def unread_count(self, names: Iterable[str]) -> int:
        entries = (self.log.entries[name] for name in names)
        return sum(each.counts and each.index > self.seen_index for each in entries)


@dataclass(eq=False)
class Account:
    """A user from registration to erasure."""

    user: str
    previous: Account | None
    devices: list[str] = field(default_factory=list)
    queues: dict[str, dict[str, Copy]] = field(default_factory=lambda: {each: {} for each in DEVICES})
    scheduled: dict[str, dict[str, Copy]] = field(default_factory=lambda: {each: {} for each in DEVICES})
    """By device: the messages that are not due yet."""
    views: dict[str, View] = field(default_factory=dict)
    groups: dict[str, Value] = field(default_factory=lambda: defaultdict(Value))
    markers: dict[str, Value] = field(default_factory=lambda: defaultdict(Value))
    """How far each peer has read."""
    blocks: dict[str, int] = field(default_factory=dict)
    retention: int = 0

    def accepts(self, sender: str, to: str) -> set[bool]:
        scope = self.blocks.get(sender)
        return {scope != BLOCK_SCOPE_DIRECT_AND_GROUPS if is_group(to) else scope is None}

    def has_room(self, device: str, large_message: str) -> set[bool]:
        others = [
            copy.payload.possible()
            for name, copy in self.queues[device].items()
            if copy.send and copy.send.large and name != large_message
        ]
        return {all(None in each for each in others), all(each == {None} for each in others)}


@dataclass(eq=False)
class Group:
    """`members` has the number of messages that had been sent when each joined."""

    name: str
    owner: str
    has_events: bool
    retention: int
    members: dict[Account, int] = field(default_factory=dict)
    log: Log = field(default_factory=Log)
    markers: dict[str, Value] = field(default_factory=lambda: defaultdict(Value))
    listed: frozenset[str] = frozenset()
    """The members that its import has named."""
    has_departures: bool = False
    """Whether it may still list an erased member."""
    deleted: Outcome | None = None
    """The end of the access that its messages give to files."""

    def has_stayed(self, account: Account, message: Message) -> bool:
        """Returns whether a user has been a member ever since a message was sent."""
        return self.members.get(account, inf) <= message.number


@dataclass(eq=False)
class Message:
    """An accepted message. `readers` are those to whom it was addressed, and its sender."""

    send: steps.Send
    sender: Account
    number: int
    accepted: Outcome
    group: Group | None
    """A later group with the same ID is another one."""
    readers: dict[Account, Outcome] = field(default_factory=dict)
    deleted: Outcome | None = None
    is_canceled: bool = False
    """Whether its sender left the group before it was due."""
    is_imported: bool = False
    is_unchecked: bool = False
    """Whether it has a file, and a member's cell was unavailable when their blocks were read."""

    def may_deny_file(self, viewer: Account) -> bool:
        """Returns whether a viewer's current block stands in for the blocks that could not be read."""
        return self.is_unchecked and False in viewer.accepts(self.send.user, self.send.to)

    @property
    def unshared(self) -> list[Outcome]:
        """What has ended the access to its file: its deletion, and that of its group."""
        return [each for each in (self.deleted, self.group and self.group.deleted) if each]


@dataclass(eq=False)
class File:
    """An uploaded file, and the messages that have referenced it."""

    owner: Account
    messages: list[Message] = field(default_factory=list)

    @property
    def is_referenced(self) -> bool:
        return any(each.accepted.is_certain and not each.unshared for each in self.messages)


class Model:
    """Applies one step at a time."""

    def __init__(self, *, has_delays: bool) -> None:
        self.effects = Effects(has_delays=has_delays)
        self.accounts: dict[str, Account] = {}
        self.erased: dict[str, Account] = {}
        self.groups: dict[str, Group] = {}
        self.messages: dict[str, Message] = {}
        self.files: dict[str, File] = {}
        self.membership_events: set[str] = set()
        self.elapsed_s = 0
        self._author: Account | None = None
        self._is_held = False

    # --- predictions ------------------------------------------------------------------------------

    def results(self, step: steps.Write) -> set[str]:
        """Returns the possible results of a call: ACCEPTED, or the reason of an error."""
        if isinstance(step, steps.RemoveDevice):
            devices = self.accounts[step.user].devices
            if step.device not in devices:
                return {"DEVICE_NOT_FOUND"}
            return {ACCEPTED if len(devices) > 1 else "LAST_DEVICE"}
        if isinstance(step, steps.AddMember) and self.groups[step.to].deleted:
            return {"GROUP_NOT_FOUND"}
        if isinstance(step, steps.AddMember) and step.member not in self.accounts:
            return {"USER_NOT_FOUND"}
        if isinstance(step, steps.MarkRead):
            return {ACCEPTED if step.to in self.accounts[step.user].views else "CONVERSATION_NOT_FOUND"}
        if isinstance(step, steps.React):
            return {self._result_of_reaction(step)}
        if isinstance(step, steps.Import):
            is_missing = any(each.message not in self.messages for each in step.messages)
            authors = [each.user for each in step.messages if each.message not in self.messages]
            is_erased = any(each in self.erased for each in (step.to, step.peer, *authors))
            return {"IMPORT_REFUSED" if is_erased or (is_missing and self._is_live(step)) else ACCEPTED}
        if not isinstance(step, steps.InConversation):
            return {ACCEPTED}
        result = self._result_in_scope(step) or self._result_at_destination(step)
        if isinstance(step, steps.Send) and step.file and not self.awaits_share(step):
            access = self.access(step.file, self.accounts[step.user])
            return {result if each else "MEDIA_NOT_FOUND" for each in access}
        return {result}

    def _is_live(self, step: steps.Import) -> bool:
        """Returns whether a conversation has a message that was not imported."""
        sends = [
            each.send
            for each in self.messages.values()
            if each.send.history and not each.is_imported and not each.deleted
        ]
        return any(
            {each.user, each.to} == {step.to, step.peer} if step.peer else each.to == step.to
            for each in sends
        )

    def _result_of_reaction(self, step: steps.React) -> str:
        account, group = self.accounts[step.user], self.groups.get(step.to)
        if group and account not in group.members:
            if group.deleted:
                return "GROUP_NOT_FOUND"
            return ACCEPTED if step.to in account.views and not step.value else "NOT_MEMBER"
        return ACCEPTED if not step.value or self.has_target(step) else "MESSAGE_NOT_FOUND"

    def has_target(self, step: steps.React) -> bool:
        """Returns whether the message of a reaction is, or will be, in the user's history."""
        views = self.accounts[step.user].views
        entries = views[step.to].entries() if step.to in views else ()
        return any(entry.name == step.message and entry.counts for entry, _ in entries)

    def visible_reactions(self, account: Account, name: str, entry: Entry) -> dict[str, Value]:
        """Returns the reactions that a user may see to an entry of a conversation."""
        if not entry.counts or (is_group(name) and account not in self.groups[name].members):
            return {}
        return {
            user: value
            for user, value in entry.reactions.items()
            if not is_group(name) or account.accepts(user, name) == {True}
        }

    def awaits_share(self, step: steps.Write) -> bool:
        """Returns whether a forward may need a retry: a message can arrive before the access to its file."""
        if not isinstance(step, steps.Send) or not step.file:
            return False
        access = partial(self.access, step.file, self.accounts[step.user])
        return access(eventually=True) == {True} != access()

    def _send_of(self, step: steps.InConversation) -> steps.Send:
        return step if isinstance(step, steps.Send) else self.messages[step.message].send

    def _result_in_scope(self, step: steps.InConversation) -> str | None:
        if not isinstance(step, steps.Send) or not (group := self.groups.get(step.scope)):
            return None
        if group.deleted:
            return "GROUP_NOT_FOUND"
        are_members = all(self.accounts.get(each) in group.members for each in (step.user, step.to))
        return None if are_members else "NOT_MEMBER"

    def _result_at_destination(self, step: steps.InConversation) -> str:
        if isinstance(step, steps.Change) and not step.payload:
            return ACCEPTED  # the application deletes any message
        if is_group(step.to) and self.groups[step.to].deleted:
            return "GROUP_NOT_FOUND"
        needs_membership = is_group(step.to) and not self._send_of(step).system
        if needs_membership and self.accounts[step.user] not in self.groups[step.to].members:
            return "NOT_MEMBER"
        if not is_group(step.to) and step.to not in self.accounts:
            return "USER_NOT_FOUND"
        if isinstance(step, steps.Change) and step.payload:
            message = self.messages[step.message]
            if message.deleted or message.is_canceled:
                return "MESSAGE_NOT_FOUND"
        if isinstance(step, steps.Send) and step.large and not is_group(step.to) and not step.history:
            recipient = self.accounts[step.to]
            if all(recipient.has_room(each, step.message) == {False} for each in recipient.devices):
                return "QUEUE_FULL"
        return ACCEPTED

    def access(self, name: str, viewer: Account, *, eventually: bool = False) -> set[bool]:
        """Returns whether a user can read a file, now or once every effect has arrived."""
        file = self.files[name]
        if self.accounts.get(file.owner.user) is not file.owner:
            return {False}
        is_possible = is_certain = viewer is file.owner and not file.messages
        for message in file.messages:
            shared = message.accepted if viewer is file.owner else self._share(message, viewer)
            may_have_unblocked = message.is_unchecked and not message.may_deny_file(viewer)
            if shared is None or not (shared.is_possible or may_have_unblocked):
                continue
            if message.unshared:
                is_possible |= not eventually and not any(each.has_applied for each in message.unshared)
                continue
            is_possible = True
            if viewer is not file.owner and message.may_deny_file(viewer):
                continue
            has_arrived = viewer is file.owner or (message.accepted.has_applied and shared.has_applied)
            is_kept = self.is_kept(message, None if viewer is file.owner else viewer)
            is_certain |= is_kept and shared.is_certain and (eventually or has_arrived)
        return {is_possible, is_certain}

    def is_kept(self, message: Message, viewer: Account | None = None) -> bool:
        """Returns whether a viewer's history, or anyone's, still has a message, if it was sent with history.
        Otherwise access to its file ends some time after the queued copies have gone."""
        send = message.send
        if not send.history:
            return True
        if message.group:
            logs = [message.group.log]
        else:
            sides = [
                each for each in ([viewer] if viewer else message.readers) if each in self.accounts.values()
            ]
            logs = [view.log for each in sides for view in each.views.values()]
        return any(send.message in log.entries and not log.entries[send.message].is_trimmed for log in logs)

    def _share(self, message: Message, viewer: Account) -> Outcome | None:
        """After leaving a group, a user keeps access only through the history."""
        group = message.group
        if (
            group
            and viewer is not message.sender
            and not (group.deleted or group.has_stayed(viewer, message))
        ):
            entry = group.log.entries.get(message.send.message)
            if entry is None or entry.is_trimmed:
                return None
        return message.readers.get(viewer)

    # --- steps ------------------------------------------------------------------------------------

    def apply(self, step: steps.Step, *, is_in_doubt: bool = False) -> dict[str, object]:
        """Applies an accepted step. Returns fields of its response. `is_in_doubt`: a send may be refused."""
        self._author = self.accounts.get(step.user) if isinstance(step, steps.Write) else None
        response = None
        match step:
            case steps.Register():
                response = self._register(step)
            case steps.RemoveDevice():
                self._author.devices.remove(step.device)
            case steps.Erase():
                response = self._erase()
            case steps.Block(scope=0):
                response = {"unblocked": self._author.blocks.pop(step.other, None) is not None}
            case steps.Block():
                self._author.blocks[step.other] = step.scope
            case steps.SetRetention():
                self._set_retention(step.count)
            case steps.Upload():
                self.files[step.file] = File(self._author)
            case steps.Send():
                self._send(step, is_in_doubt)
            case steps.Change():
                response = self._change(step)
            case steps.React():
                self._react(step)
            case steps.Acknowledge():
                response = self._acknowledge(step)
            case steps.MarkRead():
                self._mark_read(step)
            case steps.CreateGroup():
                self._create_group(step)
            case steps.ImportGroup():
                group = self.groups[step.to] = Group(step.to, step.members[0], False, 0)
                group.listed = frozenset(step.members)
                for account in map(self._imported_account, step.members):
                    group.members[account] = len(self.messages)
                    account.groups[step.to].set(self.effects.issue(account), True)
            case steps.Import():
                response = {"imported": self._import(step)}
            case steps.DeleteGroup():
                response = {"deleted": self._delete_group(step)}
            case steps.AddMember():
                response = {"added": self._join(step, "ADDED", (step.member,))}
            case steps.RemoveMember():
                response = {"removed": self._remove_member(step)}
            case steps.AwaitDepartures():
                self.groups[step.group].has_departures = False
            case steps.Hold():
                self._is_held = True
            case steps.Elapse():
                self._elapse()
            case steps.Drain():
                self._is_held = False
                self.effects.drain()
                for group in self.groups.values():
                    group.has_departures = False
        self.effects.evaluate()
        for account in self.accounts.values():
            self._purge(account)
        return response or {}

    def _purge(self, account: Account) -> None:
        """Removes what has arrived for a removed device, and the scheduled messages of blocked senders."""
        for device in DEVICES:
            copies = [*account.scheduled[device].values()]
            if device in account.devices:
                copies = [each for each in copies if account.accepts(*each.send.judged_as) == {False}]
            else:
                copies += account.queues[device].values()
            for copy in copies:
                if not copy.queued.effect.is_in_flight and copy.payload.possible() != {None}:
                    copy.payload.set(self.effects.issue(account), None)

    def _issue(self, account: Account, *sources: object, is_awaited: bool = True) -> Outcome:
        is_own = account is self._author
        # It may be a pending effect, which says nothing about the earlier effects.
        target = object() if is_own and sources and (self._is_held or not is_awaited) else account
        return self.effects.issue(target, *sources, is_own=is_own)

    def _to_devices(
        self, account: Account, outcome: Outcome, source: str, is_awaited: bool = True
    ) -> Outcome:
        """Returns when a group message or an event reaches the queues. During a hold, the author's history
        shows it at once, but their other devices wait like everybody else's."""
        if account is not self._author or (is_awaited and not self._is_held):
            return outcome
        return Outcome(self.effects.issue(account, source).effect, outcome.values)

    def _enqueue(
        self,
        account: Account,
        outcome: Outcome,
        name: str,
        *,
        skip: str = "",
        send: steps.Send | None = None,
        collapse_key: object = None,
    ) -> None:
        """Queues a message or event for a user's devices. The author's device `skip` is left out."""
        for device in DEVICES:
            if account is self._author and device == skip:
                continue
            queued = outcome.given(lambda device=device: {device in account.devices})
            if send and send.large:
                queued = queued.given(partial(account.has_room, device, name))
            for older in account.queues[device].values():
                if collapse_key and older.collapse_key == collapse_key:
                    older.payload.set(queued, None)
            queues = account.scheduled if send and send.due_s else account.queues
            copy = queues[device][name] = Copy(queued, Value(), send, collapse_key)
            copy.payload.set(queued, name if send else "")

    # --- accounts ---------------------------------------------------------------------------------

    def _register(self, step: steps.Register) -> dict:
        account = self.accounts.setdefault(step.user, Account(step.user, self.erased.get(step.user)))
        if is_new := step.device not in account.devices:
            account.devices.append(step.device)
        return {"created": is_new}

    def _erase(self) -> dict:
        account = self.erased[self._author.user] = self.accounts.pop(self._author.user)
        logs = [(each, each.log) for each in self.groups.values()]
        logs += [
            (each, each.views[account.user].log)
            for each in self.accounts.values()
            if account.user in each.views
        ]
        for owner, log in logs:
            for entry in (each for each in log.entries.values() if account.user in each.reactions):
                entry.reactions[account.user].set(self.effects.issue(owner, account.user), None)
        for group in self.groups.values():
            if self._leave(group, account):
                group.has_departures = True
                self._announce(group, membership_name(group.name, "LEFT", [account.user], ""), group.members)
        return {"existed": True}

    def _set_retention(self, retention: int) -> None:
        self._author.retention = retention
        for name, view in self._author.views.items():
            if not is_group(name):
                view.log.trim(retention)

    # --- messages ---------------------------------------------------------------------------------

    def _participants(self, step: steps.Send, members: Iterable[Account]) -> Iterator[tuple]:
        """Yields the author and each recipient, with whether their blocks let a message through."""
        sources = (step.to,) if is_group(step.to) else ()
        for account in members if is_group(step.to) else (self.accounts[step.to], self._author):
            outcome = self._issue(account, *sources, is_awaited=step.history)
            yield account, outcome.given(partial(account.accepts, *step.judged_as))

    def _send(self, step: steps.Send, is_in_doubt: bool) -> None:
        def acceptance() -> set[bool]:
            return {True, not is_in_doubt}

        author, group = self._author, self.groups.get(step.to)
        accepted = self.effects.issue(step.file, step.to).given(acceptance)
        message = Message(step, author, len(self.messages), accepted, group)
        self.messages[step.message] = message
        if step.file:
            self.files[step.file].messages.append(message)
        if step.answers:
            self.effects.arrive(author.queues[step.device][step.answers].queued.effect)
        if group and step.history:
            group.log.append(step.message, step.user, group.retention)
        for account, unblocked in self._participants(step, group.members if group else ()):
            outcome = message.readers[account] = unblocked.given(acceptance)
            if group or account is not author or step.copy:
                queued = self._to_devices(account, outcome, step.to, step.history) if group else outcome
                self._enqueue(account, queued, step.message, skip=step.device, send=step)
            if step.history and (group or outcome.is_possible):
                name = step.to if group or account is author else step.user
                view = account.views.setdefault(name, View(group.log if group else Log()))
                if not group:
                    view.log.append(step.message, step.user, account.retention)
                view.shown[step.message] = outcome
                if account is author:
                    view.seen_index = view.log.entries[step.message].index

    def _elapse(self) -> None:
        """Queues the messages that become due, in the order of their times."""
        self.elapsed_s += PERIOD_S
        for message in sorted(self.messages.values(), key=lambda each: each.send.due_s):
            name, group = message.send.message, message.group
            for account in message.readers if message.send.due_s <= self.elapsed_s else ():
                is_canceled = message.sender not in self.accounts.values() or (
                    group
                    and not (group.has_stayed(message.sender, message) and group.has_stayed(account, message))
                )
                for device, scheduled in account.scheduled.items():
                    if (copy := scheduled.pop(name, None)) and not is_canceled:
                        copy.queued = Outcome(self.effects.issue(account).effect, copy.queued.values)
                        account.queues[device][name] = copy

    def _change(self, step: steps.Change) -> dict:
        message = self.messages[step.message]
        group = message.group
        if message.deleted:
            return {"deleted": False}
        if group:
            group.log.change(step)
        for account in group.members if group and step.payload else ():
            outcome = self._issue(account, step.to).given(partial(account.accepts, *message.send.judged_as))
            if view := account.views.get(step.to):
                view.edits[step.message].append((step.payload, outcome))
        for account, outcome, notified in self._changed(step, message):
            view = account.views.get(step.to if account is self._author else step.user)
            if not group and view and outcome.is_possible:
                view.log.change(step)
            queued = self._to_devices(account, outcome, step.to)
            for queue in (*account.queues.values(), *account.scheduled.values()):
                if step.message in queue:
                    queue[step.message].payload.set(queued, step.payload, if_present=True)
                for copy in queue.values():
                    if copy.collapse_key is message:
                        copy.payload.set(queued, None)
            name = change_name(step.message, step.payload)
            if message.send.due_s <= self.elapsed_s:
                self._enqueue(account, queued.given(notified), name, skip=step.device, collapse_key=message)
        if step.payload is None:
            message.deleted = self.effects.issue(message.send.file, step.to)
        return {} if step.payload else {"deleted": True}

    def _changed(self, step: steps.Change, message: Message) -> Iterator[tuple]:
        """Yields the users whom a change may reach, whether it does, and whether they get an event."""
        group = message.group
        for account in message.readers:
            is_absent = group and step.payload and account not in group.members
            if self.accounts.get(account.user) is account and not is_absent:
                outcome = self._issue(account, *([step.to] if group else []))
                accepts = partial(account.accepts, *message.send.judged_as)
                # One who blocks the sender gets a `deleted` event if they may have seen the message.
                yield (
                    account,
                    outcome.given(accepts) if step.payload else outcome,
                    lambda accepts=accepts: {True} | accepts(),
                )

    def _react(self, step: steps.React) -> None:
        """On a blocker's side, a replacement is a removal. A removal needs no message on the user's side."""
        value, peer = step.value or None, self.accounts.get(step.to)
        source = self.groups.get(step.to) or self._author.views.get(step.to)
        is_repeated = False
        if source and step.message in source.log.entries:
            own = source.log.entries[step.message].reactions[step.user]
            if not (is_repeated := own.possible(eventually=True) == {value}):
                own.set(self.effects.issue(object()), value)
        view = peer and peer is not self._author and peer.views.get(step.user)
        if view and step.message in view.log.entries:
            outcome = self._issue(peer, step.user)
            other = view.log.entries[step.message].reactions[step.user]
            if not (value and is_repeated):
                other.set(outcome, None)
            if value:
                other.set(outcome.given(partial(peer.accepts, step.user, step.to)), value)

    def _acknowledge(self, step: steps.Acknowledge) -> dict:
        wanted = defaultdict(list)
        for name in step.names:
            copy = self._author.queues[step.device][name]
            self.effects.arrive(copy.queued.effect)
            copy.payload.set(self._issue(self._author), None)
            if copy.send and copy.send.receipt and (is_group(copy.send.to) or copy.send.user != step.user):
                is_inherited = self.messages[name].sender is not self.accounts.get(copy.send.user)
                if not is_inherited:
                    wanted[copy.send.user].append(name)
        for user, names in wanted.items():
            if sender := self.accounts.get(user):
                outcome = self._issue(sender, step.user).given(partial(sender.accepts, step.user, user))
                self._enqueue(sender, outcome, receipt_name(step.user, step.device, names))
        return {"acknowledged": len(step.names)}

    # --- imports ----------------------------------------------------------------------------------

    def _imported_account(self, user: str) -> Account:
        return self.accounts.setdefault(user, Account(user, None))

    def _import(self, step: steps.Import) -> int:
        """Everybody sees an import when it returns. Nothing is queued."""
        group, new = (
            self.groups.get(step.to),
            [each for each in step.messages if each.message not in self.messages],
        )
        sides = dict.fromkeys(group.members, step.to) if group else {}
        for user, name in () if group else ((step.to, step.peer), (step.peer, step.to)):
            sides[self._imported_account(user)] = name
        filled = [each for each in sides if group and self._show_earlier(step, group, each)]
        for send in new:
            author = self.accounts.get(send.user) or Account(send.user, None)
            message = Message(
                send, author, len(self.messages), self.effects.issue(object()), group, is_imported=True
            )
            self.messages[send.message] = message
            if send.file:
                self.files[send.file].messages.append(message)
            if group:
                group.log.append(send.message, send.user, group.retention)
            for account, name in sides.items():
                outcome = self.effects.issue(account).given(partial(account.accepts, *send.judged_as))
                message.readers[account] = outcome
                if group or outcome.is_possible:
                    view = account.views.setdefault(name, View(group.log if group else Log()))
                    if not group:
                        view.log.append(send.message, send.user, account.retention)
                    view.shown[send.message] = outcome
                    if account is author:
                        view.seen_index = view.log.entries[send.message].index
        for account, name in sides.items():
            if view := account.views.get(name):
                # A blocked peer's messages do not reach the view, so they do not move its marker.
                has_grown = account in filled or any(each.message in view.shown for each in new)
                self._import_into_view(step, account, name, view, has_grown=has_grown)
        return len(new)

    def _show_earlier(self, step: steps.Import, group: Group, account: Account) -> bool:
        """Gives a member the messages of an import that precede their joining. Returns whether any did."""
        if self._is_live(step) and account.user not in group.listed:
            return False
        known = [self.messages[each.message] for each in step.messages if each.message in self.messages]
        missed = [each for each in known if not group.has_stayed(account, each)]
        view, has_grown = account.views.get(step.to) or View(group.log), False
        for message in missed:
            name, outcome = message.send.message, self.effects.issue(account)
            is_shown = name in view.shown and view.shown[name].is_possible
            if not is_shown and True in account.accepts(*message.send.judged_as):
                view.shown[name] = message.readers[account] = outcome
                view.edits[name].append((group.log.entries[name].payload, outcome))
                has_grown = True
        if has_grown:
            view.shown = {name: view.shown[name] for name in group.log.entries if name in view.shown}
            account.views[step.to] = view
        return has_grown

    def _import_into_view(
        self, step: steps.Import, account: Account, name: str, view: View, *, has_grown: bool
    ) -> None:
        def last_entry(through: str, entries: Iterable[Entry]) -> Entry | None:
            read = [each for each in entries if int(each.name[1:]) <= int(through[1:])]
            return read[-1] if read else None

        group, read, logged = self.groups.get(name), dict(step.read), view.log.entries.values()
        for message, user, value in () if self._is_live(step) else step.reactions:
            if (entry := view.log.entries.get(message)) and user not in entry.imported_reactions:
                entry.imported_reactions.add(user)
                is_shown = user not in self.erased and (group or user not in account.blocks)
                if is_shown and not any(entry.reactions[user].possible(eventually=True)):
                    entry.reactions[user].set(self.effects.issue(object()), value)
        through = read.get(account.user, step.messages[-1].message if has_grown else "m0")
        if (entry := last_entry(through, logged)) and (seen := view.entries()):
            # A marker cannot be beyond the last entry that the user sees.
            entry = min(entry, seen[-1][0], key=lambda each: each.index)
            if not view.marker or view.marker.index < entry.index:
                view.marker, view.seen_index = entry, max(view.seen_index, entry.index)
        if group and account.user in read and (entry := last_entry(read[account.user], logged)):
            self._advance(group.markers[account.user], entry)
        elif (
            not group
            and name in read
            and name not in account.blocks
            and (entry := last_entry(read[name], logged))
        ):
            self._advance(account.markers[name], entry)

    def _advance(self, marker: Value, entry: Entry) -> None:
        if all(int((each or "m0")[1:]) < int(entry.name[1:]) for each in marker.possible(eventually=True)):
            marker.set(self.effects.issue(object()), entry.name)

    # --- read markers -----------------------------------------------------------------------------

    def _mark_read(self, step: steps.MarkRead) -> None:
        reader = self._author
        view = reader.views[step.to]
        entry, before = view.log.entries[step.message], view.marker.index if view.marker else -1
        if entry.index <= before:
            return
        view.marker, view.seen_index = entry, max(view.seen_index, entry.index)
        notify = partial(
            self._enqueue, name=read_name(step.user, step.message), collapse_key=(step.user, step.to)
        )
        notify(reader, self._issue(reader), skip=step.device)
        if step.private or step.to in reader.blocks:
            return
        read = list(view.log.entries.values())[before + 1 : entry.index + 1]
        share = self._share_with_group if is_group(step.to) else self._share_with_peer
        for account, outcome in share(step, [each for each in read if each.sender != step.user]):
            notify(account, outcome.given(partial(self.are_unblocked, step.user, account)))

    def are_unblocked(self, user: str, other: Account) -> set[bool]:
        account = self.accounts.get(user)
        return {user not in other.blocks and not (account and other.user in account.blocks)}

    def _share_with_peer(self, step: steps.MarkRead, read: list[Entry]) -> Iterator[tuple]:
        if peer := self.accounts.get(step.to):
            outcome = self._issue(peer, step.user).given(partial(peer.accepts, step.user, step.to))
            is_listed = outcome.given(lambda: {step.user in peer.views})
            peer.markers[step.user].set(is_listed, step.message)
            # Not those of an earlier owner of the ID.
            read = [each for each in read if each.counts and self.messages[each.name].sender is peer]
            if any(each.counts and not each.is_trimmed for each in read):
                yield peer, outcome

    def _share_with_group(self, step: steps.MarkRead, read: list[Entry]) -> Iterator[tuple]:
        group, reader = self.groups[step.to], self._author
        shown = reader.views[step.to].shown
        gaps = {
            each.index
            for name, each in group.log.entries.items()
            if name not in shown or not shown[name].is_certain
        }

        def is_notified(account: Account) -> set[bool]:
            """The receipt is optional for a message that the reader may have missed, and for one of an
            earlier membership."""
            own = [
                each for each in read if each.sender == account.user and each.counts and not each.is_trimmed
            ]
            if not own or account not in group.members or reader not in group.members:
                return {False}
            is_current = group.has_stayed(account, self.messages[own[-1].name])
            return {True, is_current and own[-1].index not in gaps}

        stored = self.effects.issue(group, step.user).given(lambda: {reader in group.members})
        group.markers[step.user].set(stored, step.message)
        for account in self.accounts.values():
            if any(each.sender == account.user for each in read) and account.user not in reader.blocks:
                outcome = self._issue(account, (step.user, step.to), step.to)
                yield account, outcome.given(partial(is_notified, account))

    # --- groups -----------------------------------------------------------------------------------

    def _create_group(self, step: steps.CreateGroup) -> None:
        group = self.groups[step.to] = Group(step.to, step.user, step.events, step.retention)
        self._reset_views(step.to, group.log)
        self._join(step, "CREATED", (step.user, *step.members))

    def _delete_group(self, step: steps.DeleteGroup) -> bool:
        """Deletes the memberships and the history. Queued messages stay, and a final event follows them."""
        group = self.groups[step.to]
        if group.deleted:
            return False
        members = list(group.members)
        for account in members:
            self._leave(group, account)
            account.groups[step.to].set(self._issue(account, step.to, is_awaited=False), None)
        self._announce(group, membership_name(step.to, "DELETED", (), step.user), members, is_awaited=False)
        self._reset_views(step.to, Log())
        group.deleted = self.effects.issue(object(), step.to)
        return True

    def _reset_views(self, name: str, log: Log) -> None:
        for account in self.accounts.values():
            if view := account.views.get(name):
                markers = view.earlier_markers.union([view.marker.name] if view.marker else ())
                account.views[name] = View(log, earlier_markers=markers)

    def _join(self, step: steps.CreateGroup | steps.AddMember, change: str, users: Iterable[str]) -> int:
        group, accounts = self.groups[step.to], (self.accounts[each] for each in users)
        joined = [each for each in accounts if each not in group.members and step.user not in each.blocks]
        for account in joined:
            group.members[account] = len(self.messages)
            account.groups[step.to].set(self._issue(account, step.to), True)
        if joined:
            name = membership_name(step.to, change, (each.user for each in joined), step.user)
            self._announce(group, name, group.members)
        return len(joined)

    def _remove_member(self, step: steps.RemoveMember) -> int:
        group, account = self.groups[step.to], self.accounts.get(step.member)
        if not self._leave(group, account):
            return 0
        account.groups[step.to].set(self._issue(account, step.to), None)
        change = "LEFT" if step.user == step.member else "REMOVED"
        self._announce(
            group, membership_name(step.to, change, [step.member], step.user), [*group.members, account]
        )
        return 1

    def _leave(self, group: Group, account: Account | None) -> bool:
        """Ends a membership and its marker. A marker in flight is stored if it arrives after a return."""
        if group.members.pop(account, None) is None:
            return False
        for each in self.messages.values():
            if (each.group, each.sender) == (group, account) and not each.send.system:
                each.is_canceled |= each.send.due_s > self.elapsed_s
        marker = group.markers[account.user]
        in_flight = [each for each in marker.changes if each[0].effect.is_in_flight]
        marker.set(self.effects.issue(group), None)
        for outcome, message, _ in in_flight:
            marker.set(outcome.given(lambda: {account in group.members}), message)
        return True

    def _announce(
        self, group: Group, name: str, accounts: Iterable[Account], *, is_awaited: bool = True
    ) -> None:
        if not group.has_events:
            return
        assert name not in self.membership_events, f"two events have the name {name!r}"
        self.membership_events.add(name)
        group.log.append(name, "", group.retention)
        for account in accounts:
            outcome = self._issue(account, group.name, is_awaited=is_awaited)
            self._enqueue(account, self._to_devices(account, outcome, group.name, is_awaited), name)
            account.views.setdefault(group.name, View(group.log)).shown[name] = outcome
