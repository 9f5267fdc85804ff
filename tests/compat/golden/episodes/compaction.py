"""CompactRevisions. The key `compacted` holds the revision that it was last given."""

from __future__ import annotations

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

KEY = "compacted"


async def _compact(c: Cast) -> int:
    revision = int((await c.do("Kv.Put", key=b64(KEY)))["header"]["revision"])
    await c.do("Kv.Put", key=b64(KEY), value=b64(str(revision)))
    await c.do("Kv.CompactRevisions", revision=revision)
    return revision


async def begin(_: Messenger, c: Cast) -> None:
    await c.do("Kv.CompactRevisions", revision=await _compact(c) - 1)  # changes nothing
    await c.refused("Kv.CompactRevisions", revision=1 << 52)


async def finish(_: Messenger, c: Cast) -> None:
    await _compact(c)


async def check(m: Messenger, c: Cast) -> None:
    await c.do("Kv.CompactRevisions", revision=1)
    page = await m.first_page(KEY.encode())
    assert_same(page.compact_revision, int(page.kvs[0].value), "the compacted revision")
