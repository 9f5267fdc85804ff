"""Recorded operations that come with their own checks. They need feature level 7.

    imports      conversations and groups from another system
    receipts     delivery markers, receipt times, and group messages that need only one receipt
    logins       login times, and removed and stolen devices
    compaction   the oldest revision that etcd clients may read

Unlike a chapter, each episode has users of its own, so that its result is known. Its module has three steps:

    begin    writes the data, and needs its cross-shard effects to be delivered
    finish   writes shortly before the recording ends, also while the cells are held
    check    compares the data with what was written, not with recorded responses, and continues to use it

`cursors` has the cursors that devices keep across an upgrade.
"""

from __future__ import annotations

from types import ModuleType
from typing import NamedTuple

from tests.compat.golden.chapters import Cast
from tests.compat.golden.episodes import compaction, imports, logins, receipts
from tests.compat.golden.messenger import Messenger

EPISODES = (imports, receipts, logins, compaction)


class Run(NamedTuple):
    """One run of the episodes. The facts of a recording list those that it has finished."""

    tag: str
    near: int
    far: int

    def cast(self, m: Messenger, episode: ModuleType) -> Cast:
        return m.cast(f"{episode.__name__.rpartition('.')[2]}-{self.tag}", self.near, self.far)

    async def begin(self, m: Messenger) -> None:
        for episode in EPISODES:
            await episode.begin(m, self.cast(m, episode))
            await m.settle()

    async def finish(self, m: Messenger, *episodes: ModuleType) -> None:
        for episode in episodes or EPISODES:
            await episode.finish(m, self.cast(m, episode))

    async def check(self, m: Messenger) -> None:
        for episode in EPISODES:
            await episode.check(m, self.cast(m, episode))
