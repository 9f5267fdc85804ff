"""Ann deletes imported messages to Bob. While the cells are held, only his side shows the deletion."""

from __future__ import annotations

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.episodes.source import history, import_history, item
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same


async def _target(c: Cast, number: int) -> dict[str, str]:
    revision = (await history(c, c.bob, c.ann))[number]["revision"]
    return c.message(c.ann, c.bob, f"old-{number}") | {"revision": revision}


async def _delete(c: Cast, number: int) -> bool:
    """Returns `deleted`. After the restore of a cell, that is also true for a second deletion."""
    target = await _target(c, number)
    response = await c.do("Message.DeleteMessage", **target)
    await c.refused("Message.EditMessage", **target, payload=b64("too late"))
    return response["deleted"]


async def begin(m: Messenger, c: Cast) -> None:
    await import_history(c, c.bob, c.ann, [item(c, c.ann, c.bob, number) for number in range(3)])
    await m.settle()
    assert_same([await _delete(c, 0) for _ in range(2)], [True, False], "two deletions")


async def finish(_: Messenger, c: Cast) -> None:
    assert await _delete(c, 1)
    await _delete(c, 1)


async def check(_: Messenger, c: Cast) -> None:
    for user, peer in ((c.ann, c.bob), (c.bob, c.ann)):
        deleted = [each["deleted"] for each in await history(c, user, peer)]
        assert_same(deleted, [True, True, False], f"the deleted messages of {user}")
    for number in (0, 1):
        await c.refused("Message.EditMessage", **await _target(c, number), payload=b64("too late"))
