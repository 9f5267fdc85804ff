"""Ann's uploaded address book, and her messages that blocks have dropped.

Bob's block has ended, so Ann knows what it dropped. Eve's lasts until `check`.
"""

from __future__ import annotations

from typing import Any

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.episodes import notes
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same


async def _upload(c: Cast, names: dict[str, str], **request: Any) -> Any:
    updates = [{"contact": {"contact_id": each, "display_name": name}} for each, name in names.items()]
    return await c.do("Contact.UploadContacts", user_id=c.ann, updates=updates, **request)


def _address_book(c: Cast) -> dict[str, str]:
    return {c.bob: "Robert", c.eve: "Eve", c.zoe: "Zoë"}


async def begin(m: Messenger, c: Cast) -> None:
    for user in (c.ann, c.bob, c.eve):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    await _upload(c, {c.amy: "Amy", c.bob: "Bob", c.eve: "Eve"})
    favorite = {"contact": {"contact_id": c.eve, "favorite": True}}
    await c.do("Contact.UpdateContact", user_id=c.ann, update=favorite)
    for user in (c.bob, c.eve):
        await c.do("Contact.BlockUser", user_id=user, blocked_id=c.ann)
        revisions = [await c.send(c.ann, user, text) for text in ("first", "last")]
        await notes.write(c, user, " ".join(map(str, revisions)))
    await m.settle()


async def finish(_: Messenger, c: Cast) -> None:
    request_id = {"idempotency_key": b64(c.tag.ljust(16))}
    await _upload(c, _address_book(c), remove_missing=True, request_id=request_id)
    await c.do("Contact.UnblockUser", user_id=c.bob, blocked_id=c.ann)


async def _dropped(c: Cast, user: str) -> list[str]:
    conversation = (await c.do("History.GetConversation", **c.talk(c.ann, user)))["conversation"]
    return [f"{each['first_revision']} {each['last_revision']}" for each in conversation["dropped_messages"]]


async def check(m: Messenger, c: Cast) -> None:
    listed = (await c.do("Contact.ListContacts", user_id=c.ann))["contacts"]
    found = [[each["contact_id"], each["display_name"], each["favorite"]] for each in listed]
    expected = [[each, name, each == c.eve] for each, name in _address_book(c).items()]
    assert_same(found, expected, "the contacts")
    repeated = await _upload(c, _address_book(c), remove_missing=True)
    assert_same(repeated, {"changed": 0, "removed": 0}, "the repeated upload")

    assert_same(await _dropped(c, c.eve), [], "the dropped messages during a block")
    await c.do("Contact.UnblockUser", user_id=c.eve, blocked_id=c.ann)
    await m.settle()
    for user in (c.bob, c.eve):
        assert_same(await _dropped(c, user), [await notes.read(c, user)], f"the messages that {user} dropped")
