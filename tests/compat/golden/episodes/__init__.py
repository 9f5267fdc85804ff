"""Recorded operations that come with their own checks.

    imports          conversations and groups from another system
    receipts         delivery markers, receipt times, and group messages that need only one receipt
    logins           login times, and removed and stolen devices
    compaction       the oldest revision that etcd clients may read
    updates          later imports of a source that has changed, beside the changes of users
    deletions        the deletion of a message that has no deduplication record
    failures         failed deliveries of messages that are not the first in their queue
    keys             keys with a deadline or an owner, and counters
    jobs             leased, delayed and released jobs, and a bounded purge
    contacts         an uploaded address book, and the messages that blocks have dropped
    channels         a channel's posts, and subscribers who join and leave
    administration   audited deletions, conditional updates, and the default retention

Unlike a chapter, each episode has users of its own, so that its result is known. Its module has three steps:

    begin    writes the data, and needs its cross-shard effects to be delivered
    finish   writes shortly before the recording ends, also while the cells are held
    check    compares the data with what was written, not with recorded responses, and continues to use it

`cursors` has the cursors that devices keep across an upgrade, `expiring_files` the files that expire with
their messages, and `unfinished` the work that is in progress when the recording ends.
"""

from __future__ import annotations

from dataclasses import replace
from types import ModuleType
from typing import NamedTuple

from kvraft.machine import features
from tests.compat.golden.chapters import Cast
from tests.compat.golden.episodes import (
    administration,
    channels,
    compaction,
    contacts,
    deletions,
    failures,
    imports,
    jobs,
    keys,
    logins,
    receipts,
    updates,
)
from tests.compat.golden.messenger import Messenger

EPISODES = {
    **dict.fromkeys((imports, receipts, logins, compaction), 7),
    **dict.fromkeys((updates, deletions, failures), 8),
    **dict.fromkeys((keys, jobs, contacts, channels, administration), 9),
}
"""Each episode with the feature level from which the recordings have it."""


class Run(NamedTuple):
    """One run of the episodes. The facts of a recording list those that it has finished."""

    tag: str
    near: int
    far: int
    level: int = 7
    """The feature level of the recording. The facts of 0.8.0 omit it."""

    @classmethod
    def new(cls, tag: str, near: int, far: int) -> Run:
        return cls(tag, near, far, features.LATEST)

    @property
    def episodes(self) -> list[ModuleType]:
        return [episode for episode, level in EPISODES.items() if level <= self.level]

    def cast(self, m: Messenger, episode: ModuleType) -> Cast:
        tag = f"{episode.__name__.rpartition('.')[2]}-{self.tag}"
        return replace(m.cast(tag, self.near, self.far), level=self.level)

    async def begin(self, m: Messenger) -> None:
        for episode in self.episodes:
            await episode.begin(m, self.cast(m, episode))
            await m.settle()

    async def finish(self, m: Messenger, *episodes: ModuleType) -> None:
        for episode in episodes or self.episodes:
            await episode.finish(m, self.cast(m, episode))

    async def check(self, m: Messenger) -> None:
        for episode in self.episodes:
            await episode.check(m, self.cast(m, episode))
