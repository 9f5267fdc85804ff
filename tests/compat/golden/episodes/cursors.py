"""The cursor that a periodic Synchronize has advanced, which a device presents after an upgrade."""

from __future__ import annotations

from kvraft.v1.history_pb2 import SynchronizeRequest, SynchronizeResponse
from tests.cluster.support.harness import eventually
from tests.compat.golden.chapters import Cast
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same


async def record(m: Messenger, c: Cast) -> str:
    """Returns a cursor of Bob that has advanced past Ann's message, and precedes Amy's and a reaction."""
    for user in (c.ann, c.amy, c.bob):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    await c.do("Group.CreateGroup", group={"group_id": c.team}, owner_id=c.ann, member_ids=[c.bob])
    revision = await c.send(c.ann, c.team, "liked-later")
    await m.settle()
    request = SynchronizeRequest(user_id=c.bob, snapshot=True, reactions=True, watching_device_id="phone")
    async with m.connect(c.bob, "phone", advance_cursor=True) as connection:

        async def synchronize() -> SynchronizeResponse:
            response = SynchronizeResponse.FromString(await connection.call("Synchronize", request))
            request.cursor, request.periodic = response.cursor, not response.has_more
            return response

        async def has_advanced() -> bool:  # it needs a pass since the cells have connected
            return (await synchronize()).advanced

        await eventually(has_advanced, "the cursor advances")
        await c.send(c.ann, c.bob, "skipped")
        await m.settle()
        await eventually(has_advanced, "the cursor advances again")
    await c.send(c.amy, c.bob, "missed")
    await c.react(c.ann, c.team, revision, "👍")
    await m.settle()
    return request.cursor


async def check(c: Cast, cursor: str) -> None:
    response = await c.do("History.Synchronize", user_id=c.bob, cursor=cursor, reactions=True)
    assert_same(response, {"reload": False, "has_more": False, "incomplete": False}, "Synchronize")
    found = sorted(
        (entry["message"]["message_id"], "reactions" in entry)
        for change in response["changes"]
        for entry in (*change["entries"], *change["updated_entries"])
    )
    assert_same(found, [("liked-later", True), ("missed", False)], "the changes since the cursor")
