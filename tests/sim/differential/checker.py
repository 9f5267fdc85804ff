"""Reads what a user can see, and compares it with the model."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from enum import Enum
from itertools import combinations

from google.protobuf.message import Message

from kvraft.v1 import group_pb2, history_pb2, media_pb2, message_pb2
from tests.sim.differential import model as names
from tests.sim.differential.cluster import Client
from tests.sim.differential.delays import Outcome, Value
from tests.sim.differential.model import Account, Log, Model, View
from tests.sim.differential.steps import is_group

_ALL, _PAGE_SIZE = 1_000, 3


class Kind(Enum):
    """Classifies a finding."""

    REPLY_ORDER = "a reply precedes its question"
    OWN_WRITE = "a user does not read their own write"
    INHERITED = "the new owner of an ID gets something of the erased user"
    FILE_LOST = "a file is lost while a message references it"
    BLOCKER_READS_FILE = "a user reads the file of a sender whom they block"
    FILE_ACCESS = "wrong access to a file"
    POSITION = "a message has two positions, or shares one"
    ROLE = "a message or event has the wrong reference, or is wrongly silent or from the application"
    PAGING = "paging forward misses or repeats an entry"
    HISTORY = "wrong history"
    REACTIONS = "wrong reactions"
    UNREAD = "wrong unread count"
    MARKER = "wrong read marker"
    CONVERSATIONS = "wrong conversation list"
    GROUPS = "wrong group list or member list"
    QUEUE = "wrong queue"
    DIRECTORY = "wrong device directory, or a stale version is accepted"
    RESPONSE = "wrong response"
    STUCK = "a step does not finish"
    CRASH = "an exception"
    DIFFERENCE = "the clusters differ"


def destination(name: str, user_field: str = "user_id") -> dict[str, str]:
    return {"group_id" if is_group(name) else user_field: name}


def _text(message: message_pb2.Message) -> str:
    is_event = message.content_type in (message_pb2.CONTENT_TYPE_EVENT, message_pb2.CONTENT_TYPE_RECEIPT)
    return "" if is_event else message.payload.partition(b" ")[0].decode()


def _conversation_of(message: message_pb2.Message) -> object:
    return message.group_id or frozenset((message.sender_id, message.user_id))


class Checker:
    """`report` receives each finding, and `record` what was read, for the comparison of the clusters."""

    def __init__(
        self,
        model: Model,
        client: Client,
        report: Callable[[Kind, str, str], None],
        record: Callable[[tuple, object], None],
    ) -> None:
        self._model, self._client, self._report, self._record = model, client, report, record
        self.positions: dict[str, int] = {}
        self._names: dict[tuple[object, int], str] = {}
        self._cursors: dict[tuple[Account, str], tuple[int, set[str]]] = {}
        """The last position that a user has read in a conversation, and the entries up to it."""

    # --- names and positions ----------------------------------------------------------------------

    def name_of(self, message: message_pb2.Message) -> str:
        """Returns the model's name of a message, receipt or event."""
        event = message.event
        self._check_role(message)
        match event.WhichOneof("event"):
            case "edited" | "deleted" as kind:
                target = getattr(event, kind)
                self._check_position(target.message_id, target.revision, "an event")
                return names.change_name(target.message_id, message.payload.decode() or None)
            case "read":
                return names.read_name(message.sender_id, self._name_at(message, event.read.through_revision))
            case "membership":
                change = message_pb2.MembershipChange.Name(event.membership.change).rpartition("_")[2]
                return names.membership_name(
                    message.group_id, change, event.membership.user_ids, message.sender_id
                )
        if message.content_type == message_pb2.CONTENT_TYPE_RECEIPT:
            receipt = message_pb2.Receipt.FromString(message.payload)
            return names.receipt_name(receipt.user_id, receipt.device_id, receipt.message_ids)
        return message.message_id

    def _check_role(self, message: message_pb2.Message) -> None:
        """Events and placeholders refer to no other message."""
        name = message.event.edited.message_id or message.event.deleted.message_id or message.message_id
        if known := self._model.messages.get(name):
            send = known.send
            reply_to = self.positions[send.reply_to] if send.reply_to and _text(message) else 0
            expected = reply_to, send.silent, send.scope, send.system
            found = message.reply_to_revision, message.silent, message.scope_group_id, message.system
            if found != expected:
                self._report(Kind.ROLE, "", f"{name} has {found}, not {expected}")

    def _name_at(self, message: message_pb2.Message, position: int) -> str | None:
        return self._names.get((_conversation_of(message), position), f"#{position}") if position else None

    def _check_position(self, name: str, position: int, where: str) -> None:
        if (known := self.positions.setdefault(name, position)) != position:
            self._report(Kind.POSITION, "", f"{name} had position {known}, and has {position} in {where}")

    def note_sent(self, request: message_pb2.SendMessageRequest, position: int) -> None:
        name = request.message.message_id
        self._check_position(name, position, "the response")
        key = _conversation_of(request.message), position
        if (other := self._names.setdefault(key, name)) != name:
            self._report(Kind.POSITION, "", f"{other} and {name} both have position {position}")

    # --- reads ------------------------------------------------------------------------------------

    async def _read(self, request: Message, *allowed: str) -> Message | None:
        response = await self._client.read(request)
        if not isinstance(response, str):
            return response
        assert response in allowed, f"{response} for {request.DESCRIPTOR.name} {request}"
        return None

    async def pull(self, user: str, device: str) -> Sequence[message_pb2.Delivery]:
        """Omits `synchronize` events: whether a queue was full depends on when a message arrived."""
        request = message_pb2.PullMessagesRequest(user_id=user, device_id=device, max_messages=256)
        deliveries = (await self._read(request)).deliveries
        return [each for each in deliveries if not each.message.event.HasField("synchronize")]

    async def history(self, user: str, name: str, **options: int) -> list[history_pb2.HistoryEntry]:
        """Returns the entries of all pages."""
        request = history_pb2.ListHistoryRequest(
            user_id=user, **destination(name, "peer_id"), **{"page_size": _ALL} | options
        )
        entries = []
        while True:
            response = await self._read(request)
            entries += response.entries
            request.page_token = response.next_page_token
            if not request.page_token:
                return entries

    async def members(self, group: str) -> set[str]:
        response = await self._read(group_pb2.ListGroupMembersRequest(group_id=group), "GROUP_NOT_FOUND")
        return {each.user_id for each in response.members} if response else set()

    # --- checks -----------------------------------------------------------------------------------

    async def check_everybody(self) -> None:
        """No effect may be in flight."""
        model = self._model
        await asyncio.gather(*map(self._check_account, model.accounts.values()))
        for name, group in model.groups.items():
            found, expected = await self.members(name), {each.user for each in group.members}
            if found != expected:
                self._report(Kind.GROUPS, name, f"has the members {sorted(found)}, not {sorted(expected)}")

    async def _check_account(self, account: Account) -> None:
        await self.check_queues(account)
        await self.check_conversations(account, None)
        await self._check_unread(account)
        await self.check_groups(account)
        for name in self._model.files:
            await self.check_file(account, name)

    async def _check_unread(self, account: Account) -> None:
        """Compares the total and the deliveries with the conversation list, which the model has checked."""
        user = account.user
        listed = await self._read(history_pb2.ListConversationsRequest(user_id=user))
        counts = {each.group_id or each.peer_id: each.unread_count for each in listed.conversations}
        total = (await self._read(history_pb2.GetUnreadTotalRequest(user_id=user))).unread_count
        if total != sum(counts.values()):
            self._report(Kind.UNREAD, user, f"has a total of {total} with the conversations {counts}")
        for device in account.devices:
            for delivery in await self.pull(user, device):
                message, count = delivery.message, delivery.unread.count
                name = message.group_id or (
                    message.user_id if message.sender_id == user else message.sender_id
                )
                # Another cell's group may have changed since a former member's last delivery.
                group = self._model.groups.get(message.group_id)
                is_current = not message.group_id or (group and account in group.members)
                if is_current and count != counts.get(name, 0) and (delivery.HasField("unread") or not group):
                    self._report(
                        Kind.UNREAD, user, f"has a delivery with {count} in {name}, but lists {counts}"
                    )

    def _kind_of_extra(self, account: Account, name: str, group: str, otherwise: Kind) -> Kind:
        """Classifies a message that was never addressed to an account."""
        previous = account.previous
        while previous:
            known = [*previous.queues.values(), *(each.shown for each in previous.views.values())]
            if group in previous.groups or any(name in each for each in known):
                return Kind.INHERITED
            previous = previous.previous
        return otherwise

    def _check_replies(self, user: str, where: str, found: list[str]) -> None:
        for at, name in enumerate(found):
            message = self._model.messages.get(name)
            if message and message.send.answers in found[at:]:
                self._report(
                    Kind.REPLY_ORDER, user, f"{where} has {name} before {message.send.answers}: {found}"
                )

    def _check_value(self, kind: Kind, user: str, what: str, found: object, value: Value) -> None:
        if found not in (possible := value.possible()):
            is_own = value.changes and value.changes[-1][0].effect.is_own
            expected = " or ".join(sorted("absent" if each is None else repr(each) for each in possible))
            text = f"{what} is {'absent' if found is None else repr(found)}, not {expected}"
            self._report(Kind.OWN_WRITE if is_own else kind, user, text)

    def _check_order(self, kind: Kind, user: str, where: str, found: dict[str, Outcome]) -> None:
        for (first, one), (second, other) in combinations(found.items(), 2):
            if other.effect.precedes(one.effect):
                text = f"{where} has {first!r} before {second!r}: {list(found)}"
                self._report(Kind.OWN_WRITE if other.effect.is_own else kind, user, text)
                return

    async def check_queues(self, account: Account) -> None:
        for device in account.devices:
            self._check_queue(account, device, await self.pull(account.user, device))

    async def check_removed(self, user: str, device: str) -> None:
        request = message_pb2.PullMessagesRequest(user_id=user, device_id=device)
        if await self._read(request, "DEVICE_NOT_FOUND") is not None:
            self._report(Kind.QUEUE, user, f"still has the queue of {device}")

    def _check_queue(self, account: Account, device: str, deliveries: Sequence[message_pb2.Delivery]) -> None:
        user, queue, where = account.user, account.queues[device], f"the queue of {device}"
        found: dict[str, message_pb2.Message] = {}
        for delivery in deliveries:
            message = delivery.message
            name = self.name_of(message)
            if name in found:
                self._report(Kind.QUEUE, user, f"{where} has {name!r} twice")
            found[name] = message
            if name not in queue:
                kind = self._kind_of_extra(account, name, message.group_id, Kind.QUEUE)
                self._report(kind, user, f"{where} has {name!r}, which was not sent to it")
            elif queue[name].queued.is_possible:
                queue[name].queued.confirm()
                self._model.effects.arrive(queue[name].queued.effect)
            if _text(message) or message.event.HasField("membership"):
                self._check_position(name, delivery.revision, f"{where} of {user}")
        for name, copy in queue.items():
            payload = _text(found[name]) if name in found else None
            self._check_value(Kind.QUEUE, user, f"{name!r} in {where}", payload, copy.payload)
        self._check_replies(user, where, list(found))
        self._check_order(
            Kind.QUEUE, user, where, {name: queue[name].queued for name in found if name in queue}
        )
        self._record((user, "queue", device), found)

    async def check_conversations(self, account: Account, only: Iterable[str] | None) -> None:
        """Checks the conversation list, and some histories. None: all, with their markers, after a drain."""
        user = account.user
        response = await self._read(history_pb2.ListConversationsRequest(user_id=user))
        listed = {each.group_id or each.peer_id: each for each in response.conversations}
        last = {name: self.name_of(each.last_entry.message) for name, each in listed.items()}
        for name in dict.fromkeys((*account.views, *listed)):
            view = account.views.get(name) or View(Log())
            if only is None:
                await self._check_history(account, name, view)
            self._check_summary(account, name, view, listed.get(name))
            if only is None and name in listed:
                await self._check_markers(account, name)
            elif only is not None and name in only:
                await self._check_history(account, name, view)
        outcomes = {
            name: account.views[name].shown.get(last[name])
            for name in reversed(listed)
            if name in account.views
        }
        known = {name: outcome for name, outcome in outcomes.items() if outcome}
        self._check_order(Kind.CONVERSATIONS, user, "the conversation list, oldest first,", known)

    def _check_summary(
        self, account: Account, name: str, view: View, summary: history_pb2.Conversation | None
    ) -> None:
        user, where, entries = account.user, f"the conversation with {name}", view.entries()
        possible = [entry.name for entry, _ in entries]
        certain = [entry.name for entry, outcome in entries if outcome.has_applied]
        last = summary and self.name_of(summary.last_entry.message)
        allowed = possible[possible.index(certain[-1]) :] if certain else [None, *possible]
        if last not in allowed:
            kind = Kind.OWN_WRITE if certain and view.shown[certain[-1]].effect.is_own else Kind.CONVERSATIONS
            if last and last not in view.shown:
                kind = self._kind_of_extra(account, last, name, kind)
            self._report(kind, user, f"{where} ends with {last!r}, not with one of {allowed}")
        elif summary:
            self._check_entry(user, f"the end of {where}", view, summary.last_entry)
            least = view.unread_count({*certain, last})
            most = view.unread_count(possible[: possible.index(last) + 1])
            if not least <= summary.unread_count <= most:
                self._report(Kind.UNREAD, user, f"{where} has {summary.unread_count}, not {least} to {most}")
            marker = self._name_at(summary.last_entry.message, summary.read_revision)
            expected = view.marker and view.marker.name
            if marker != expected and (expected or marker not in view.earlier_markers):
                self._report(Kind.MARKER, user, f"has read {where} through {marker}, not {expected}")
        self._record((user, "conversation", name), summary)

    def _check_entry(self, user: str, where: str, view: View, found: history_pb2.HistoryEntry) -> None:
        entry = view.log.entries[self.name_of(found.message)]
        self._check_position(entry.name, found.revision, f"{where} of {user}")
        possible, model = {entry.payload}, self._model
        if group := found.message.group_id:
            changes = model.accounts[user].groups[group].changes
            is_leaving = any(value is None and each.effect.is_in_flight for each, value, _ in changes)
            possible = view.payloads(entry, is_leaving=is_leaving)
        if (payload := None if found.deleted else _text(found.message)) not in possible:
            kind = Kind.OWN_WRITE if entry.sender == user else Kind.HISTORY
            self._report(kind, user, f"{entry.name} has the payload {payload!r} in {where}, not {possible}")

    async def _check_history(self, account: Account, name: str, view: View) -> None:
        user, where = account.user, f"the history with {name}"
        entries = (await self.history(user, name))[::-1]
        found = [self.name_of(each.message) for each in entries]
        possible = {entry.name: outcome for entry, outcome in view.entries()}
        for each, entry in zip(found, entries, strict=True):
            if each in possible:
                possible[each].confirm()
                self._check_entry(user, where, view, entry)
                await self._check_reactions(account, name, view.log.entries[each], entry)
            else:
                kind = (
                    Kind.HISTORY
                    if each in view.shown
                    else self._kind_of_extra(account, each, name, Kind.HISTORY)
                )
                self._report(kind, user, f"{where} must not have {each!r}: {found}")
        for each, outcome in possible.items():
            if each not in found and outcome.has_applied:
                kind = Kind.OWN_WRITE if outcome.effect.is_own else Kind.HISTORY
                self._report(kind, user, f"{where} lacks {each!r}: {found}")
            elif each not in found and not outcome.effect.is_in_flight:
                view.shown[each] = outcome.given(lambda: {False})  # it was dropped, and must not appear later
        self._check_replies(user, where, found)
        if [each for each in found if each in possible] != [each for each in possible if each in found]:
            self._report(Kind.HISTORY, user, f"{where} is {found}, not in the order {list(possible)}")
        self._record((user, "history", name), entries)
        await self._check_paging(account, name, found)

    async def _check_reactions(
        self, account: Account, name: str, entry: names.Entry, found: history_pb2.HistoryEntry
    ) -> None:
        """Compares the list with the model and, unless an effect is in flight, with the counts."""
        if not entry.reactions and not found.HasField("reactions"):
            return
        user, expected = account.user, self._model.visible_reactions(account, name, entry)
        request = history_pb2.ListReactionsRequest(
            user_id=user, revision=found.revision, **destination(name, "peer_id")
        )
        response = await self._read(request, "NOT_MEMBER", "MESSAGE_NOT_FOUND")
        listed = {each.user_id: each.value for each in response.reactions} if response else {}
        for reactor in dict.fromkeys((*listed, *expected)):
            value = listed[reactor].decode() if reactor in listed else None
            what = f"the reaction of {reactor} to {entry.name}"
            self._check_value(Kind.REACTIONS, user, what, value, expected.get(reactor, Value()))
        if all(len(each.possible()) == 1 for each in expected.values()):
            counts = {each.value: each.count for each in found.reactions.counts}
            summary = counts, found.reactions.total, found.reactions.own_value
            if summary != (Counter(listed.values()), len(listed), listed.get(user, b"")):
                self._report(Kind.REACTIONS, user, f"{entry.name} has {summary}, but lists {listed}")

    async def _check_paging(self, account: Account, name: str, found: list[str]) -> None:
        """Pages forward from the previous check, as a client does after a reconnection."""
        cursor, known = self._cursors.get((account, name), (0, set()))
        forward = {"direction": history_pb2.HISTORY_DIRECTION_FORWARD, "page_size": _PAGE_SIZE}
        entries = await self.history(account.user, name, from_revision=cursor, **forward)
        paged = [self.name_of(each.message) for each in entries]
        new = [each for each in found if each not in known]
        if paged[: len(new)] != new or not known.isdisjoint(paged):
            text = f"the history with {name} gained {new} after position {cursor}, but paging returns {paged}"
            self._report(Kind.PAGING, account.user, text)
        self._cursors[account, name] = entries[-1].revision if entries else cursor, {*known, *found, *paged}

    async def _check_markers(self, account: Account, name: str) -> None:
        model, user = self._model, account.user
        response = await self._read(
            history_pb2.GetConversationRequest(user_id=user, **destination(name, "peer_id"))
        )
        message = response.conversation.last_entry.message
        found = {each.user_id: self._name_at(message, each.read_revision) for each in response.read_markers}
        expected = {name: account.markers[name]}
        if group := model.groups.get(name):
            expected = {
                reader: marker
                for reader, marker in group.markers.items()
                if account in group.members
                and reader != user
                and model.are_unblocked(reader, account) == {True}
            }
        for reader in dict.fromkeys((*found, *expected)):
            what = f"the marker of {reader} in the conversation with {name}"
            self._check_value(Kind.MARKER, user, what, found.get(reader), expected.get(reader, Value()))

    async def check_groups(self, account: Account) -> None:
        response = await self._read(group_pb2.ListUserGroupsRequest(user_id=account.user))
        found = {each.group_id: True for each in response.groups}
        for name in self._model.groups:
            value = account.groups.get(name, Value())
            kind = Kind.GROUPS if value.changes else self._kind_of_extra(account, "", name, Kind.GROUPS)
            self._check_value(kind, account.user, f"{name} in the group list", found.get(name), value)
        self._record((account.user, "groups"), list(response.groups))

    async def check_file(self, account: Account, name: str) -> None:
        file, user = self._model.files[name], account.user
        request = media_pb2.GetMediaRequest(user_id=file.owner.user, media_id=name, viewer_id=user)
        is_readable = await self._read(request, "MEDIA_NOT_FOUND") is not None
        received = [each for each in file.messages if account in each.readers]
        if all(self._model.is_kept(each, account) and not each.is_unchecked for each in received):
            self._record((user, "file", name), is_readable)
        if is_readable in self._model.access(name, account):
            return
        kind = Kind.FILE_ACCESS
        if not is_readable:
            request.viewer_id = ""
            if file.is_referenced and await self._read(request, "MEDIA_NOT_FOUND") is None:
                kind = Kind.FILE_LOST
        elif any(account in each.readers and not each.readers[account].is_possible for each in file.messages):
            kind = Kind.BLOCKER_READS_FILE
        elif any(account.previous in each.readers for each in file.messages):
            kind = Kind.INHERITED
        live = [each.send.message for each in file.messages if not each.unshared]
        self._report(kind, user, f"{'can' if is_readable else 'cannot'} read {name}, the file of {live}")
