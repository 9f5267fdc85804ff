"""Audit entries of deletions, conditional updates, the default retention, and a login that was displaced."""

from __future__ import annotations

from typing import Any

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

_RETENTION = {"max_messages": 9_000_000}


def _principal(c: Cast, *roles: str) -> dict[str, Any]:
    return {"name": c.tag, "roles": list(roles)}


async def _delete(c: Cast, name: str) -> None:
    await c.do("Kv.Put", key=b64(f"{c.tag}/{name}"))
    await c.do("Kv.DeleteRange", range={"prefix": b64(f"{c.tag}/")}, audit=True)


async def begin(_: Messenger, c: Cast) -> None:
    await c.do("Admin.UpdateQuotas", history_retention=_RETENTION)
    await c.do("Auth.UpdateRole", role={"name": c.tag, "grants": [{"access": "ACCESS_READ", "users": "*"}]})
    await c.do("Auth.UpdatePrincipal", principal=_principal(c), expected={})
    await c.do("Auth.UpdatePrincipal", principal=_principal(c, c.tag), expected=_principal(c))
    subscription = {"name": c.tag, "kinds": ["CHANGE_KIND_ERASURE"]}
    await c.do("Change.UpdateSubscription", subscription=subscription, expected={})
    changed = subscription | {"include_payloads": True}
    await c.refused("Change.UpdateSubscription", subscription=changed, expected={})
    await c.do("Change.DeleteSubscription", subscription=c.tag)
    for day in (1, 2):
        login_time = f"2020-01-0{day}T00:00:00Z"
        await c.do("Session.RegisterDevice", user_id=c.bob, device_id="phone", login_time=login_time)
    await _delete(c, "first")


async def finish(_: Messenger, c: Cast) -> None:
    await _delete(c, "second")


async def _audited_keys(c: Cast) -> list[str]:
    subjects, request = [], {"with_deletions": True, "page_size": 1_000, "page_token": ""}
    while True:
        page = await c.do("Admin.ListAuditEntries", **request)
        subjects += [each["subject"] for each in page["entries"] if each["action"] == "ACTION_DELETE"]
        if not page["next_page_token"]:
            return sorted(each for each in subjects if f"'{c.tag}/" in each)
        request["page_token"] = page["next_page_token"]


async def check(_: Messenger, c: Cast) -> None:
    assert_same((await c.do("Admin.GetQuotas"))["history_retention"], _RETENTION, "the default retention")
    await c.refused("Auth.UpdatePrincipal", principal=_principal(c), expected={})
    await c.do("Auth.UpdatePrincipal", principal=_principal(c), expected=_principal(c, c.tag))
    await _delete(c, "third")
    names = [f"'{c.tag}/{name}'" for name in ("first", "second", "third")]
    expected = [f"DeleteKeys deleted=1 first={each} last={each}" for each in names]
    assert_same(await _audited_keys(c), expected, "the audited deletions")
