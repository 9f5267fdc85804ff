"""Orders the last requests of concurrent imports, because a user's conversations are listed by their last
write."""

from __future__ import annotations

import asyncio
from collections.abc import Collection


class Turn:
    """One conversation's place among those of its users."""

    def __init__(self, earlier: Collection[Turn], user_ids: Collection[str]) -> None:
        self._earlier, self.user_ids = earlier, user_ids
        self.ended = asyncio.Event()

    async def wait(self) -> None:
        """Returns when the earlier conversations of these users have ended."""
        for each in self._earlier:
            await each.ended.wait()
        self._earlier = ()


class Turns:
    """The conversations that are in flight."""

    def __init__(self) -> None:
        self._last: dict[str, Turn] = {}
        """By user ID. The empty ID stands for every user."""

    def take(self, user_ids: Collection[str]) -> Turn:
        """Returns the turn of the next conversation. If its users are not known, it follows all earlier ones
        and precedes all later ones."""
        awaited = [*user_ids, ""] if user_ids else list(self._last)
        turn = Turn([self._last[each] for each in awaited if each in self._last], user_ids or [""])
        self._last.update(dict.fromkeys(turn.user_ids, turn))
        return turn

    async def end(self, turn: Turn) -> None:
        """Ends a turn after the earlier ones, even if its conversation has written nothing."""
        await turn.wait()
        turn.ended.set()
        for user_id in turn.user_ids:
            if self._last.get(user_id) is turn:
                del self._last[user_id]
