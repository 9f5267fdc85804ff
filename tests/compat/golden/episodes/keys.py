"""Keys with a deadline, and counters. The same keys exist without an owner, and for Ann, Bob and Eve.

Zoë has only a key, and is erased. Eve is not a user either.
"""

from __future__ import annotations

import base64
from typing import Any

from tests.compat.golden.chapters import DAY_S, Cast, b64
from tests.compat.golden.episodes import notes
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

_LONG, _LONGER = f"{200 * DAY_S}s", f"{300 * DAY_S}s"
_EXPIRING = ("batched", "compared", "counter", "kept", "touched", "transacted")


class _Keys:
    """The keys of one owner, or those without one."""

    def __init__(self, c: Cast, owner: str) -> None:
        self.c, self.owner = c, owner
        self.prefix = f"{c.tag}/"

    def named(self, name: str, value: str = "") -> dict[str, str]:
        return {"key": b64(self.prefix + name)} | ({"value": b64(value)} if value else {})

    async def do(self, method: str, **request: Any) -> Any:
        return await self.c.do(f"Kv.{method}", **request, **({"owner": self.owner} if self.owner else {}))

    async def read(self) -> dict[str, Any]:
        found = (await self.do("Range", range={"prefix": b64(self.prefix)}))["kvs"]
        return {base64.b64decode(each["key"]).decode().removeprefix(self.prefix): each for each in found}


def _all_keys(c: Cast) -> list[_Keys]:
    return [_Keys(c, owner) for owner in ("", c.ann, c.bob, c.eve)]


def _deadlines(found: dict[str, Any]) -> str:
    return " ".join(found[name]["expire_time"] for name in _EXPIRING)


async def _write(k: _Keys) -> None:
    await k.do("Put", **k.named("expired", "1"), ttl="0.001s")
    for name in ("kept", "touched", "persisted", "deleted", "deleted-in-a-range"):
        await k.do("Put", **k.named(name, "1"), ttl=_LONG)
    await k.do("Put", **k.named("persisted", "2"))
    await k.do("Delete", **k.named("deleted"))
    await k.do("DeleteRange", range={"prefix": k.named("deleted-")["key"]})
    await k.do("Touch", **k.named("missing"), ttl=_LONG)
    created = await k.do("CompareAndSet", **k.named("compared", "1"), expected_revision=0, ttl=_LONG)
    revision = created["header"]["revision"]
    await k.do("CompareAndSet", **k.named("compared", "2"), expected_revision=revision, keep_expiry=True)
    for name, method, field in (("batched", "BatchWrite", "operations"), ("transacted", "Txn", "success")):
        puts = k.named(name, "1") | {"ttl": _LONG}, k.named(name, "2") | {"keep_expiry": True}
        await k.do(method, **{field: [{"put": each} for each in puts]})
    await k.do("Increment", **k.named("counter"), ttl=_LONG)


async def begin(_: Messenger, c: Cast) -> None:
    for user in (c.ann, c.bob):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    for k in _all_keys(c):
        await _write(k)
    await c.refused("Kv.Put", key=b64("missing"), keep_expiry=True)
    erased = _Keys(c, c.zoe)
    await erased.do("Put", **erased.named("erased", "1"), ttl=_LONG)
    await c.do("Admin.EraseUser", user_id=c.zoe)


async def finish(_: Messenger, c: Cast) -> None:
    for k in _all_keys(c):
        await k.do("Put", **k.named("kept", "2"), keep_expiry=True)
        for method, request in (
            ("Touch", k.named("touched") | {"ttl": _LONGER}),
            ("Increment", k.named("counter") | {"delta": -43}),
        ):
            request_id = {"idempotency_key": b64(f"{method[0]} {k.owner or c.tag}".ljust(32))}
            for _ in range(2):
                await k.do(method, **request, request_id=request_id)
        await notes.write(c, f"deadlines of {k.owner}", _deadlines(await k.read()))


async def check(_: Messenger, c: Cast) -> None:
    values = dict.fromkeys((*_EXPIRING, "persisted"), "2") | {"counter": "-42", "touched": "1"}
    for k in _all_keys(c):
        found, whose = await k.read(), f"of {k.owner!r}"
        expected = [[name, b64(value)] for name, value in sorted(values.items())]
        assert_same([[name, each["value"]] for name, each in found.items()], expected, f"the keys {whose}")
        assert_same(_deadlines(found), await notes.read(c, f"deadlines of {k.owner}"), f"deadlines {whose}")
        assert_same(found["persisted"].get("expire_time"), None, f"the removed deadline {whose}")
        counted = await k.do("Increment", **k.named("counter"))
        assert_same(counted, {"value": "-41", "expire_time": found["counter"]["expire_time"]}, "the counter")
        await k.do("Touch", **k.named("touched"), ttl=_LONG)
        await k.do("Delete", **k.named("kept"))

    owners, request = [], {"range": {"prefix": b64(f"{c.tag}/")}, "page_token": ""}
    while True:
        page = await c.do("Kv.ListOwnedKeys", **request)
        owners += [each["owner"] for each in page["keys"]]
        if not page["next_page_token"]:
            break
        request["page_token"] = page["next_page_token"]
    assert_same(sorted(owners), sorted([c.ann, c.bob, c.eve] * (len(values) - 1)), "the owners of keys")
