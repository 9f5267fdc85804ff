"""A chat system that keeps changing while its history is imported."""

from __future__ import annotations

import json
import random
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from kvctl.import_export import history_lines
from kvctl.import_export.history_spool import Spool
from kvctl.import_export.json_lines import Fields
from tests.sim.cells.workload import named

FAR_SHARDS = range(2, 4)
"""They are in cell 1, and all others in cell 0."""
ANN, CY, BOB, DEE = (named(name, shard) for shard, name in enumerate(("ann", "cy", "bob", "dee")))
USERS = (ANN, BOB, CY, DEE)
REGISTERED = (ANN, BOB)
"""The import creates the others, so a restore can lose them."""
GROUPS = (named("near", 1), named("far", 3))
PAIRS = ((ANN, BOB), (ANN, CY), (BOB, CY), (ANN, DEE))
REACTIONS = ("+", "-", "!")


@dataclass
class Post:
    """A message."""

    name: str
    author: str
    time_s: int
    text: str
    reply_to: str | None
    reactions: dict[str, str] = field(default_factory=dict)


@dataclass
class Room:
    """A conversation. The first user of a group is its owner, and stays."""

    users: list[str]
    group_id: str = ""
    title: str = "title"
    posts: list[Post] = field(default_factory=list)

    def peer_of(self, user_id: str) -> str:
        return self.users[self.users[0] == user_id]

    def named_by(self, user_id: str, user_field: str = "peer_id") -> dict[str, str]:
        """Returns the field by which a user's request names it."""
        return {"group_id": self.group_id} if self.group_id else {user_field: self.peer_of(user_id)}


@dataclass
class Shift:
    """A room whose messages each have the ID of a neighbor, as after the insertion or removal of a line."""

    room: Room
    is_insertion: bool

    def names(self) -> list[tuple[str, Post]]:
        """Returns the exported messages with their IDs."""
        posts = self.room.posts
        names = [each.name for each in posts]
        if self.is_insertion:
            return list(zip([*names[1:], "unused"], posts, strict=True))
        return list(zip(names[:-1], posts[1:], strict=True))


class Source:
    """Its message IDs are stable, but an export can shift them, as if they were line numbers."""

    def __init__(self, chance: random.Random) -> None:
        self._chance, self._numbers = chance, count(1)
        self.rooms = [Room(list(each)) for each in PAIRS] + [Room([ANN, CY], each) for each in GROUPS]
        self._deleted: list[tuple[Room, Post]] = []
        for room in self.rooms * 3:
            self._post(room)

    def change(self) -> None:
        changes = (self._post, self._edit, self._delete, self._undelete, self._react, self._change_group)
        for change in self._chance.choices(changes, (8, 4, 3, 1, 5, 4), k=self._chance.choice((0, 15, 25))):
            change(self._chance.choice(self.rooms))

    def _text(self) -> str:
        return f"text {next(self._numbers)}".ljust(self._chance.choice((0, 0, 300, 1_500)), ".")

    def _post(self, room: Room) -> None:
        chance, number = self._chance, next(self._numbers)
        reply_to = chance.choice(room.posts).name if room.posts and chance.random() < 0.2 else None
        author = chance.choice(room.users)
        room.posts.append(Post(f"m{number}", author, 1_600_000_000 + number, self._text(), reply_to))

    def _edit(self, room: Room) -> None:
        self._chance.choice(room.posts).text = self._text()

    def _delete(self, room: Room) -> None:
        if len(room.posts) > 1:
            self._deleted.append((room, room.posts.pop(self._chance.randrange(len(room.posts)))))

    def _undelete(self, _: Room) -> None:
        if self._deleted:
            room, post = self._deleted.pop(0)
            room.posts = sorted([*room.posts, post], key=lambda each: each.time_s)

    def _react(self, room: Room) -> None:
        reactions, user_id = self._chance.choice(room.posts[:3]).reactions, self._chance.choice(room.users)
        if reactions.pop(user_id, None) is None or self._chance.random() < 0.3:
            reactions[user_id] = self._chance.choice(REACTIONS)

    def _change_group(self, _: Room) -> None:
        room, user_id = self._chance.choice(self.rooms[len(PAIRS) :]), self._chance.choice(USERS)
        if user_id == room.users[0]:
            room.title = f"title {next(self._numbers)}"
        elif user_id not in room.users:
            room.users.append(user_id)
        elif self._chance.random() < 0.4:
            room.users.remove(user_id)

    def export(self, shift: Shift | None = None) -> Spool:
        """Returns the checked file."""
        lines = []
        for room in self.rooms:
            if room.group_id:
                lines.append(
                    {"kind": "group", "group": room.group_id, "title": room.title, "members": room.users}
                )
            named = (
                shift.names() if shift and shift.room is room else [(each.name, each) for each in room.posts]
            )
            for name, post in named:
                to = {"group": room.group_id} if room.group_id else {"to": room.peer_of(post.author)}
                content = {"text": post.text, "reply_to": post.reply_to, "reactions": post.reactions}
                lines.append({"id": name, "from": post.author, "time": post.time_s, **to, **content})
        self._chance.shuffle(lines)
        spool = Spool()
        for number, line in enumerate(lines, 1):
            fields = Fields.parse(json.dumps(line), history_lines.FIELDS)
            spool.add(number, history_lines.parse(fields, None, Path()))
        return spool
