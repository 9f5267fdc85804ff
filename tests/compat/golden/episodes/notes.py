"""Values that the cluster has chosen, which an episode stores in keys for its `check`."""

from __future__ import annotations

import base64

from tests.compat.golden.chapters import Cast, b64


async def write(c: Cast, name: str, value: str) -> None:
    await c.do("Kv.Put", key=b64(f"notes/{c.tag}/{name}"), value=b64(value))


async def read(c: Cast, name: str) -> str:
    found = await c.do("Kv.Get", key=b64(f"notes/{c.tag}/{name}"))
    return base64.b64decode(found["kv"]["value"]).decode()
