"""The server's state of the user `ann`. It serves reads in any order, direction and page size.

A conversation's name is the peer's ID, or `#` and the group's ID.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from .driver import Json
from .frames import seconds_of, timestamp

USER, DEVICE = "ann", "phone"
START = seconds_of("2030-01-01T00:00:00Z")


def target(name: str) -> Json:
    return {"groupId": name[1:]} if name.startswith("#") else {"peerId": name}


def name_of(fields: Json) -> str:
    """Returns the conversation of a request or of the user's own message."""
    if "groupId" in fields:
        return f"#{fields['groupId']}"
    return str(fields.get("peerId", fields.get("userId", "")))


def addressed(name: str, sender: str) -> Json:
    if name.startswith("#"):
        return {"senderId": sender, **target(name)}
    return {"senderId": sender, "userId": name if sender == USER else USER}


@dataclass
class Conversation:
    entries: dict[int, Json] = field(default_factory=dict)
    updated: dict[int, int] = field(default_factory=dict)
    """The revision of each entry's last update."""
    markers: dict[str, int] = field(default_factory=dict)
    read: int = 0
    delivered: int = 0
    group: Json | None = None
    settings: Json | None = None
    removed_through: int = 0
    changed: int = 0
    reset: int = 0
    """The last revision whose changes do not fit into a response."""


class Account:
    def __init__(self) -> None:
        self.now = START
        self.cluster_id = 7
        self.revision = 10
        self.oldest_cursor = 0
        self.accepts_watches = False
        self.page_size_max = 1_000  # less, if the entries are large
        self.conversations: dict[str, Conversation] = defaultdict(Conversation)

    @property
    def header(self) -> Json:
        return {"clusterId": self.cluster_id, "revision": self.revision}

    def change(self, name: str) -> Conversation:
        """Returns a conversation, for a change at the next revision."""
        self.revision += 1
        self.conversations[name].changed = self.revision
        return self.conversations[name]

    def append(self, name: str, message: Json) -> Json:
        entries = self.change(name).entries
        time = timestamp(self.now)
        entries[self.revision] = {"revision": self.revision, "message": message, "acceptTime": time}
        return entries[self.revision]

    def update(self, name: str, entry: Json, **fields: object) -> None:
        conversation = self.change(name)
        conversation.entries[entry["revision"]].update(fields)
        conversation.updated[entry["revision"]] = self.revision

    def expire_cursors(self) -> None:
        self.revision += 1
        self.oldest_cursor = self.revision

    def entries(self, name: str) -> list[Json]:
        conversation = self.conversations[name]
        is_former_member = name.startswith("#") and not conversation.group
        return [
            {**entry, "reactions": None} if is_former_member else dict(entry)
            for revision, entry in conversation.entries.items()
            if revision > conversation.removed_through
            if "disappearTime" not in entry["message"]
            or seconds_of(entry["message"]["disappearTime"]) > self.now
        ]

    def unread(self, name: str) -> Json:
        read, count = self.conversations[name].read, 0
        for entry in self.entries(name):
            if "event" not in entry["message"] and entry["revision"] > read:
                count = 0 if entry["message"]["senderId"] == USER else count + (not entry.get("deleted"))
        return {"count": count, "readRevision": read}

    def synchronize(self, request: Json) -> Json:
        cluster_id, _, revision = request["cursor"].partition(":")
        is_reload = cluster_id != str(self.cluster_id) or int(revision) < self.oldest_cursor
        since = 0 if is_reload else int(revision)
        names = [name for name, each in self.conversations.items() if each.changed > since]
        names.sort(key=lambda name: self.conversations[name].changed, reverse=is_reload)
        return {
            "header": self.header,
            "changes": [self._change(name, since, is_snapshot=is_reload) for name in names],
            "cursor": f"{self.cluster_id}:{self.revision}",
            "reload": is_reload,
            "snapshot": is_reload,
            **({"watching": True} if self.accepts_watches and request["watchingDeviceId"] else {}),
        }

    def list_history(self, request: Json) -> Json:
        is_forward = request["direction"] == "HISTORY_DIRECTION_FORWARD"
        start = int(request["pageToken"] or request["fromRevision"])
        entries = self.entries(name_of(request))[:: 1 if is_forward else -1]
        if start:
            entries = [each for each in entries if (each["revision"] - start) * (1 if is_forward else -1) > 0]
        page = entries[: min(request["pageSize"] or 50, self.page_size_max)]
        token = str(page[-1]["revision"]) if len(page) < len(entries) else ""
        return {"header": self.header, "entries": page, "nextPageToken": token}

    def get_conversation(self, request: Json) -> Json | None:
        summary = self._summary(name_of(request))
        markers = [] if request["omitReadMarkers"] else self._markers(name_of(request))
        return summary and {"header": self.header, "conversation": summary, "readMarkers": markers}

    def _markers(self, name: str) -> list[Json]:
        markers = sorted(self.conversations[name].markers.items())
        return [{"userId": user, "readRevision": revision} for user, revision in markers]

    def _summary(self, name: str) -> Json | None:
        if not (entries := self.entries(name)):
            return None
        conversation = self.conversations[name]
        counts = {"unreadCount": self.unread(name)["count"], "readRevision": conversation.read}
        counts["deliveredRevision"] = conversation.delivered
        return {**target(name), **counts, "lastEntry": entries[-1], "settings": conversation.settings}

    def _change(self, name: str, since: int, *, is_snapshot: bool) -> Json:
        conversation, entries = self.conversations[name], self.entries(name)
        is_reset = is_snapshot or not entries or conversation.reset > since
        updated = [
            each
            for each in entries
            if each["revision"] <= since < conversation.updated.get(each["revision"], 0)
        ]
        return {
            **target(name),
            "conversation": self._summary(name),
            "settings": conversation.settings,
            "group": conversation.group,
            "resetTimeline": is_reset,
            "removedThroughRevision": conversation.removed_through,
            "entries": entries[-1:] if is_reset else [each for each in entries if each["revision"] > since],
            "updatedEntries": [] if is_reset else updated,
            "readMarkers": [] if is_snapshot and name.startswith("#") else self._markers(name),
        }
