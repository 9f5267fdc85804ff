"""The kit's driver: a fake platform, and the state that an app would show."""

from __future__ import annotations

import base64
import pickle
import random
from collections.abc import Callable
from typing import Any

from kvraft.v1.device_pb2 import DeviceError

from .client import Client
from .store import Conversation, Entry, Key, Store

Json = dict[str, Any]


class Driver:
    def __init__(self) -> None:
        self.now, self.token, self.random = 0, "", random.Random(1)
        self.timers: dict[str, tuple[int, Callable[[], None]]] = {}
        self.disk, self.disk_fails = pickle.dumps(Store()), False
        self.events: list[Json] = []
        self.client = Client(self, Store(), "ann", "phone")

    def emit(self, event: str, value: object) -> None:
        self.events.append({event: base64.b64encode(value).decode() if isinstance(value, bytes) else value})

    def transact(self, action: Callable[[], object]) -> None:
        before = len(self.events)
        action()
        self.client.settle()
        if self.disk_fails:
            del self.events[before:]
        else:
            self.disk = pickle.dumps(self.client.store)

    def execute(self, command: Json) -> Json:
        self.events = []
        target = command.get("conversation", {})
        key = (
            ("group_id", target["groupId"]) if "groupId" in target else ("peer_id", target.get("peerId", ""))
        )
        match command["do"]:
            case "start":
                store = pickle.loads(self.disk) if command["keepStorage"] else Store()  # noqa: S301
                self.now, self.token = command["now"], command["token"]
                self.timers, self.disk_fails = {}, False
                self.client = Client(self, store, "ann", "phone")
                self.transact(self.client.connect)
            case "token":
                self.token = command["token"]
            case "tick":
                self.tick(self.now + command["ms"])
            case "failWrites":
                self.disk_fails = True
            case "state":
                return {"events": [], "state": state(self.client, key)}
            case name:
                client = self.client
                actions: dict[str, Callable[[], object]] = {
                    "accept": client.on_open,
                    "receive": lambda: client.on_message(base64.b64decode(command["data"])),
                    "drop": lambda: client.on_close(DeviceError()),
                    "reconnect": client.connect,
                    "background": lambda: client.set_background(command["value"]),
                    "watch": lambda: client.watch(command["userIds"]),
                    "open": lambda: client.open(key),
                    "loadOlder": lambda: client.wants_page.add(key),
                    "send": lambda: client.send_text(key, command["text"]),
                    "typing": lambda: client.send_typing(key),
                    "markRead": lambda: client.mark_read(key),
                }
                self.transact(actions[name])
        return {"events": self.events}

    def tick(self, end: int) -> None:
        while due := sorted((time, name) for name, (time, _) in self.timers.items() if time <= end):
            self.now, action = self.timers.pop(due[0][1])
            self.transact(action)
        self.now = end


def state(client: Client, key: Key) -> Json:
    store = client.store
    shown = store.conversations.get(key, Conversation(has_older=False))
    listed = [(k, c) for k, c in store.conversations.items() if c.entries or (c.group and c.group.role)]
    listed.sort(key=lambda item: -item[1].timeline()[-1].accept_ms if item[1].entries else 0)
    return {
        "conversations": [summary(*item, client.now()) for item in listed],
        "messages": [view(client, shown, entry) for entry in shown.timeline()],
        "hasOlder": shown.has_older,
        "outbox": [
            {"text": item.message.payload.decode(), "status": "failed" if item.failed else "pending"}
            for item in store.outbox
            if item.key == key
        ],
        "typing": [
            user for (k, user), end in client.typing.items() if k == key and end > client.platform.now
        ],
        "presence": dict(client.presence),
        "error": client.error or None,
    }


def summary(key: Key, conversation: Conversation, now: int) -> Json:
    group = conversation.group
    return {
        "groupId" if key[0] == "group_id" else "peerId": key[1],
        "lastRevision": str(max(conversation.entries, default=0)),
        "unreadCount": conversation.unread,
        "muted": conversation.settings.mute_until.ToMilliseconds() > now,
        "title": group.title if group else "",
        "role": group.role.removeprefix("GROUP_ROLE_").lower() if group else "",
    }


def view(client: Client, conversation: Conversation, entry: Entry) -> Json:
    message, mine = entry.message, entry.message.sender_id == client.user
    is_delivered = (
        message.message_id in client.store.delivered or entry.revision <= conversation.delivered_revision
    )
    blockers = {
        each.user_id
        for each in conversation.dropped
        if each.first_revision <= entry.revision <= each.last_revision
    }
    readers = {user for user, at in conversation.markers.items() if mine and at >= entry.revision}
    return {
        "revision": str(entry.revision),
        "text": message.payload.decode(errors="replace"),
        "deleted": entry.deleted,
        "membership": message.event.HasField("membership"),
        "system": message.system,
        "replyTo": str(message.reply_to_revision),
        "reactions": [
            {"value": value.decode(), "count": count, "own": value == entry.own}
            for value, count in sorted(entry.counts.items(), key=lambda item: (-item[1], item[0]))
        ],
        "delivered": mine and is_delivered and not blockers,
        "readBy": sorted(readers - blockers),
    }
