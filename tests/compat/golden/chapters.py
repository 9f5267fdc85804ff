"""A messenger's operations, as raw calls: every user command, most with their refusals.

Each chapter takes a `Cast`. On a sharded cluster its near and far members are in different cells, so that the
chapter causes cross-shard effects.
"""

from __future__ import annotations

import base64
import hashlib
import itertools
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from urllib.parse import unquote

from kvraft.api.limits import QUEUE_MESSAGES_MAX
from kvraft.api.shards import shard_of
from kvraft.machine import features
from tests.cluster.support.harness import eventually
from tests.compat.golden.record import JWKS

DAY_S = 86_400
HALF = 512
"""The first shard of cell 1."""
DEVICES = ("phone", "tablet")
QUOTAS = {"queue_share_percent": 30, "user_history_bytes": 32 << 20, "group_history_bytes": 16 << 20}
"""Those that `history_quotas` leaves. They differ from the defaults."""
ABSENT_AFTER = f"{20 * DAY_S}s"
"""The period that `absent_devices` leaves."""


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def name_in(cell_id: int, prefix: str) -> str:
    names = (f"{prefix}{number}" for number in itertools.count())
    return next(each for each in names if shard_of(each) // HALF == cell_id)


@dataclass
class Cast:
    """The users and groups of one run of the chapters, and the means to call the cluster."""

    tag: str
    near: int
    far: int
    call: Callable[[str, dict[str, Any], str], Awaitable[Any]]
    """Takes the method, the request, and the end user who calls or an empty string."""
    time_s: Callable[[], float]
    visit: Callable[[str, str], Awaitable[None]]
    """Connects a user's device as the chat SDK does, and disconnects it."""
    level: int = features.LATEST
    """The feature level at which its data was recorded."""

    def __post_init__(self) -> None:
        self.ann, self.amy, self.team, self.club = self._names(self.near, "ann", "amy", "team", "club")
        self.bob, self.eve, self.zoe, self.nobody = self._names(self.far, "bob", "eve", "zoë", "nobody")
        (self.news,) = self._names(self.near, "news")
        """A channel."""
        self.groups = (self.team, self.club, self.news)
        self.users = (self.ann, self.amy, self.bob, self.eve, self.zoe)

    def _names(self, cell_id: int, *names: str) -> list[str]:
        return [name_in(cell_id, f"{name}-{self.tag}") for name in names]

    async def do(self, method: str, by: str = "", **request: Any) -> Any:
        response = await self.call(method, request, by)
        assert "error" not in response, (method, request, response)
        return response

    async def refused(self, method: str, by: str = "", **request: Any) -> None:
        assert "error" in await self.call(method, request, by), (method, request)

    def at(self, ahead_s: float) -> str:
        return datetime.fromtimestamp(int(self.time_s() + ahead_s), UTC).isoformat()

    def to(self, destination: str) -> dict[str, str]:
        return {"group_id" if destination in self.groups else "user_id": destination}

    def talk(self, user: str, other: str) -> dict[str, str]:
        """Returns the fields that name one of a user's conversations."""
        return {"user_id": user, "group_id" if other in self.groups else "peer_id": other}

    def sending(self, sender: str, to: str, text: str, more: Any = (), **options: Any) -> dict[str, Any]:
        """Returns a request whose message ID is its text. `more` are further fields of the message."""
        content = {"content_type": "CONTENT_TYPE_TEXT", "payload": b64(text)}
        message = {"message_id": text, "sender_id": sender, **self.to(to), **content, **dict(more)}
        return {"message": message, "keep_history": True, **options}

    async def send(self, sender: str, to: str, text: str, more: Any = (), **options: Any) -> int:
        response = await self.do("Message.SendMessage", **self.sending(sender, to, text, more, **options))
        return int(response["header"]["revision"])

    async def cannot_send(self, sender: str, to: str, text: str, more: Any = (), **options: Any) -> None:
        await self.refused("Message.SendMessage", **self.sending(sender, to, text, more, **options))

    def message(self, sender: str, to: str, text: str) -> dict[str, str]:
        return {"message_id": text, "sender_id": sender, **self.to(to)}

    async def react(self, user: str, other: str, revision: int, value: str) -> None:
        await self.do("History.SetReaction", **self.talk(user, other), revision=revision, value=b64(value))

    async def queued(self, user: str, device: str) -> list[str]:
        """Returns the IDs of the messages in a queue, and the kinds of its events."""
        pulled = await self.do("Message.PullMessages", user_id=user, device_id=device, max_messages=256)
        messages = [each["message"] for each in pulled["deliveries"]]
        return [next(iter(each["event"])) if "event" in each else each["message_id"] for each in messages]

    async def broadcast(self) -> None:
        """Waits until the channel has queued its posts, or passed them to the outbox."""

        async def is_done() -> bool:
            return not (await self.do("Group.GetGroup", group_id=self.news))["pending_posts"]

        await eventually(is_done, "the channel has no pending posts")

    async def announce(self, user: str, device: str) -> list[str]:
        """Drains the push feed with `per_conversation`. Returns the IDs of the messages in a device's
        alerts."""
        options, announced = {"per_conversation": True, "badge_excludes_muted": True}, []
        while entries := (await self.do("Push.LeasePushEntries", **options, wait="1s"))["entries"]:
            own = [each for each in entries if (each["user_id"], each["device_id"]) == (user, device)]
            announced += [each["alert"]["message_id"] for each in own if "alert" in each]
            results = [{n: each[n] for n in ("user_id", "device_id", "lease_revision")} for each in entries]
            await self.do("Push.AcknowledgePushEntries", results=results)
        return announced

    async def upload(self, user: str, content: str, **options: Any) -> dict[str, Any]:
        """Returns the fields of a message with the file, whose ID is by default its content."""
        file = {
            "media_id": content,
            "mime_type": "image/png",
            "size_bytes": len(content),
            "sha256": base64.b64encode(hashlib.sha256(content.encode()).digest()).decode(),
            "data": b64(content),
        }
        stored = await self.do("Media.UploadMedia", user_id=user, **file | options)
        return {"content_type": "CONTENT_TYPE_IMAGE", "media": stored["media"]["ref"]}


async def introduce(c: Cast) -> None:
    """Comes first. The other chapters run after it, in the order of `CHAPTERS`."""
    for user, device in itertools.product(c.users, DEVICES):
        if device == "phone" or user in (c.ann, c.bob):
            await c.do("Session.RegisterDevice", user_id=user, device_id=device, label=device)
    team = {"group_id": c.team, "title": "Team", "membership_events": True}
    await c.do("Group.CreateGroup", group=team, owner_id=c.ann, member_ids=[c.amy, c.bob, c.eve])
    for user, device in ((c.ann, "tablet"), (c.bob, "phone"), (c.bob, "tablet"), (c.eve, "phone")):
        token = {"provider": "apns", "token": f"{user} {device}"}
        await c.do("Push.SetPushToken", user_id=user, device_id=device, token=token)
    await c.send(c.ann, c.team, "welcome")
    await c.send(c.ann, c.bob, "hello", {"request_receipt": True})
    await c.send(c.bob, c.ann, "hi")


async def contacts(c: Cast) -> None:
    for contact in (c.bob, c.zoe, c.eve, c.bob):
        update = {"contact": {"contact_id": contact, "display_name": contact}}
        await c.do("Contact.UpdateContact", user_id=c.ann, update=update)
    muted = {"contact": {"contact_id": c.amy, "mute_until": c.at(DAY_S)}, "update_mask": "muteUntil"}
    favorite = {"contact": {"contact_id": c.ann, "favorite": True, "data": b64("x")}}
    await c.do("Contact.BatchUpdateContacts", user_id=c.bob, updates=[muted, favorite])
    await c.refused("Contact.UpdateContact", user_id=c.bob, update={**favorite, "etag": "1"})
    await c.refused("Contact.UpdateContact", user_id=c.nobody, update=favorite)
    await c.refused("Contact.DeleteContact", user_id=c.ann, contact_id=c.eve, etag="1")
    for contact in (c.eve, c.eve, c.zoe):
        await c.do("Contact.DeleteContact", user_id=c.ann, contact_id=contact)
    await c.do("Contact.UpdateContact", user_id=c.ann, update={"contact": {"contact_id": c.zoe}})
    for scope in ("DIRECT", "DIRECT", "DIRECT_AND_GROUPS"):
        for user, blocked in ((c.eve, c.amy), (c.amy, c.eve), (c.bob, c.zoe)):
            await c.do("Contact.BlockUser", user_id=user, blocked_id=blocked, scope=f"BLOCK_SCOPE_{scope}")
    for _ in range(2):
        await c.do("Contact.UnblockUser", user_id=c.bob, blocked_id=c.zoe)
    await c.refused("Contact.BlockUser", user_id=c.nobody, blocked_id=c.ann)


async def sessions(c: Cast) -> None:
    short, long, revoked = [
        (await c.do("Lease.GrantLease", ttl_ms=days * DAY_S * 1_000))["lease"]["lease_id"]
        for days in (1, 300, 2)
    ]
    for user, lease in ((c.ann, short), (c.bob, short), (c.zoe, long), (c.eve, revoked)):
        device = {"user_id": user, "device_id": "watch"}
        await c.refused("Session.OpenSession", **device, lease_id=lease)
        for label in ("", "", "renamed"):
            await c.do("Session.RegisterDevice", **device, label=label)
        await c.refused("Session.OpenSession", **device, lease_id=1 << 40)
        first = await c.do("Session.OpenSession", **device, lease_id=long, gateway_address="gateway:1")
        await c.refused("Session.OpenSession", **device, lease_id=lease, mode="OPEN_MODE_FAIL_IF_OPEN")
        second = await c.do("Session.OpenSession", **device, lease_id=lease, info=b64("info"))
        await c.refused("Message.AcknowledgeMessages", **device, epoch=first["session"]["epoch"], seqs=[1])
        for opened in (first, second) if user == c.zoe else ():
            await c.do("Session.CloseSession", **device, epoch=opened["session"]["epoch"])
    await c.do("Lease.KeepAliveLease", lease_id=long)
    await c.do("Lease.RevokeLease", lease_id=revoked)
    await c.do("Push.SetPushToken", user_id=c.bob, device_id="watch", token={"provider": "fcm", "token": "t"})
    await c.send(c.ann, c.bob, "to-three-devices", deliver_time=c.at(DAY_S), keep_history=False)
    await c.send(c.ann, c.team, "purged-with-a-device")
    await c.do("Session.RevokeSessions", user_id=c.eve)
    await c.do("Session.RevokeSessions", user_id=c.bob, device_id="watch")
    for user in (c.bob, c.eve, c.zoe):
        await c.do("Session.RemoveDevice", user_id=user, device_id="watch")
    await c.refused("Session.RemoveDevice", user_id=c.nobody, device_id="watch")
    await c.do("Session.RegisterDevice", user_id=c.eve, device_id="watch")
    await c.do("Session.OpenSession", user_id=c.eve, device_id="watch", lease_id=short)


async def prekeys(c: Cast) -> None:
    def keys(*ids: int) -> list[dict[str, Any]]:
        return [{"key_id": each, "data": b64(f"key {each}")} for each in ids]

    device = {"user_id": c.bob, "device_id": "phone"}
    sets = [{"algorithm": "x25519", "one_time": keys(1, 2), "last_resort": keys(9)[0]}]
    for identity in ("first", "first", "second"):
        own = {"identity_key": b64(identity), "signed_prekey": keys(1)[0]}
        await c.do("Prekey.UploadPrekeys", **device, **own, sets=sets)
    other = [{"algorithm": "x25519", "one_time": [{"key_id": 2, "data": b64("other")}, *keys(3)]}]
    await c.do("Prekey.UploadPrekeys", **device, **own, sets=other)
    await c.refused("Prekey.UploadPrekeys", user_id=c.bob, device_id="none", **own, sets=sets)
    for actor in (c.ann, c.amy, c.ann, ""):
        await c.do("Prekey.TakePrekeys", user_id=c.bob, actor_id=actor)
    await c.refused("Prekey.TakePrekeys", user_id=c.nobody, actor_id=c.ann)


async def messages(c: Cast) -> None:
    own = {"sender_device_id": "phone", "request_receipt": True}
    for to in (c.bob, c.team, c.amy):
        for _ in range(2):
            await c.send(c.ann, to, "copied", own, copy_to_sender=True, view="SEND_VIEW_SERVICE")
        await c.send(c.ann, to, "plain", own, keep_history=False)
        await c.send(c.ann, to, "expires", {"conversation_id": "talk"}, ttl=f"{DAY_S}s")
        await c.send(c.ann, to, "expires-at", expire_time=c.at(2 * DAY_S))
        for days in (1, 200):
            await c.send(c.ann, to, f"in-{days}-days", deliver_time=c.at(days * DAY_S), keep_history=False)
        for place, by in (("here", ""), ("there", ""), ("far", c.ann), ("away", c.ann)):
            request = c.sending(c.ann, to, place, collapse_key="place", keep_history=False)
            await c.do("Message.SendMessage", by, **request)
    for _ in range(2):
        await c.send(c.bob, c.ann, "fast-path", keep_history=False)
    await c.cannot_send(c.ann, c.bob, "expired", expire_time=c.at(-DAY_S))
    await c.cannot_send(c.ann, c.bob, "too-late", deliver_time=c.at(400 * DAY_S), keep_history=False)
    await c.send(c.ann, c.ann, "note", own, copy_to_sender=True)
    await c.send(c.bob, c.team, "from-afar", own, copy_to_sender=True)
    for to in (c.eve, c.team):
        await c.send(c.amy, to, "blocked", own, copy_to_sender=True, view="SEND_VIEW_SERVICE")
    await c.send(c.amy, c.bob, "muted")
    await c.cannot_send(c.ann, c.nobody, "no-recipient")
    await c.cannot_send(c.ann, c.club, "no-group")
    await c.cannot_send(c.zoe, c.team, "no-member")
    await c.cannot_send(c.ann, c.bob, "plain", {"payload": b64("another text")}, keep_history=False)
    devices = [(c.bob, "phone"), (c.bob, "tablet"), (c.ann, "tablet"), (c.ann, "watch")]
    payloads = [{"user_id": user, "device_id": device, "payload": b64(device)} for user, device in devices]
    sealed = {**own, "content_type": "CONTENT_TYPE_OPAQUE", "payload": ""}
    options = {"keep_history": False, "copy_to_sender": True}
    await c.cannot_send(c.ann, c.bob, "sealed", sealed, device_payloads=payloads[1:], **options)
    await c.send(c.ann, c.bob, "sealed", sealed, device_payloads=payloads, **options)
    await c.send(c.ann, c.bob, "sealed-and-kept", sealed, device_payloads=payloads)
    await c.send(c.ann, c.team, "long", {"payload": b64("long " * 500)}, ttl=f"{DAY_S}s")
    await c.do("Message.EditMessage", **c.message(c.ann, c.team, "long"), payload=b64("longer " * 500))
    edit = c.message(c.ann, c.bob, "sealed") | {"device_id": "phone"}
    await c.refused("Message.EditMessage", **edit, device_payloads=payloads[1:])
    await c.do("Message.EditMessage", **edit, device_payloads=payloads)
    batch = [c.sending(c.ann, to, "batched") for to in (c.bob, c.team, c.nobody, c.amy)]
    await c.do("Message.BatchSendMessages", requests=batch, allow_partial=True)


async def edits(c: Cast) -> None:
    for sender, to in ((c.ann, c.bob), (c.ann, c.team), (c.amy, c.eve), (c.amy, c.team)):
        for text, keeps in (("typo", True), ("regret", True), ("unkept", False)):
            await c.send(sender, to, text, {"sender_device_id": "phone"}, keep_history=keeps)
            target = c.message(sender, to, text)
            await c.do("Message.EditMessage", **target, device_id="phone", payload=b64("corrected"))
            if text != "typo":
                for _ in range(2):
                    await c.do("Message.DeleteMessage", **target)
                await c.refused("Message.EditMessage", **target, payload=b64("late"))
        await c.refused("Message.DeleteMessage", **c.message(sender, to, "never-sent"))
    for to in (c.bob, c.team):
        await c.do("Message.EditMessage", **c.message(c.ann, to, "in-200-days"), payload=b64("postponed"))
        await c.do("Message.DeleteMessage", **c.message(c.ann, to, "there"))
    await c.do("Message.DeleteMessage", **c.message(c.ann, c.amy, "in-200-days"))
    await c.refused("Message.DeleteMessage", **c.message(c.zoe, c.team, "typo"))


async def media(c: Cast) -> None:
    shared, withdrawn, removed = [await c.upload(c.ann, each) for each in ("shared", "withdrawn", "removed")]
    await c.upload(c.ann, "shared")
    await c.upload(c.ann, "unattached")
    await c.send(c.ann, c.bob, "brief", await c.upload(c.ann, "brief", ttl=f"{DAY_S}s"))
    for to in (c.bob, c.team, c.zoe):
        await c.send(c.ann, to, "picture", shared)
    await c.send(c.ann, c.bob, "withdrawn", withdrawn)
    await c.send(c.ann, c.bob, "removed", removed)
    await c.send(c.bob, c.team, "theirs", await c.upload(c.bob, "theirs"))
    for to in (c.eve, c.team):
        await c.send(c.amy, to, "blocked-picture", await c.upload(c.amy, "blocked"))
    await c.send(c.amy, c.ann, "forwarded", shared)
    await c.cannot_send(c.amy, c.bob, "not-shared", withdrawn)
    await c.cannot_send(c.ann, c.bob, "wrong-size", {**shared, "media": {**shared["media"], "size_bytes": 1}})
    await c.do("Message.DeleteMessage", **c.message(c.ann, c.zoe, "picture"))
    await c.do("Message.DeleteMessage", **c.message(c.ann, c.bob, "withdrawn"))
    for _ in range(2):
        await c.do("Media.DeleteMedia", user_id=c.ann, media_id="removed")
    damaged = {"mime_type": "image/png", "size_bytes": 1, "sha256": b64("0" * 32), "data": b64("x")}
    for user, media_id in ((c.ann, "damaged"), (c.ann, "shared"), (c.nobody, "any")):
        await c.refused("Media.UploadMedia", user_id=user, media_id=media_id, **damaged)


async def read_markers(c: Cast) -> None:
    pairs = ((c.bob, c.ann), (c.ann, c.bob), (c.bob, c.team), (c.amy, c.team), (c.eve, c.team))
    for user, other in pairs:
        talk = c.talk(user, other)
        entries = (await c.do("History.ListHistory", **talk))["entries"]
        first, *_, last = sorted(int(each["revision"]) for each in entries)
        await c.do("History.MarkRead", **talk, through_revision=first, suppress_receipt=user == c.eve)
        for through in (last, first):
            await c.do("History.MarkRead", **talk, through_revision=through, device_id="phone")
    await c.refused("History.MarkRead", user_id=c.nobody, peer_id=c.ann, through_revision=1)
    await c.send(c.bob, c.ann, "unread")


async def push(c: Cast) -> None:
    outcomes = itertools.cycle(("SENT", "RETRY", "SENT", "TOKEN_INVALID", ""))
    for _ in range(2):
        leased = await c.do("Push.LeasePushEntries", max_entries=5, lease_duration="3600s")
        await c.send(c.ann, c.bob, f"while-leased-{leased['header']['revision']}")
        results = [
            {field: entry[field] for field in ("user_id", "device_id", "lease_revision")}
            | {"outcome": f"PUSH_OUTCOME_{outcome}"}
            for entry, outcome in zip(leased["entries"], outcomes, strict=False)
            # The feed also has the entries of other casts, which need their tokens later.
            if outcome and (outcome != "TOKEN_INVALID" or entry["user_id"] in c.users)
        ]
        for _ in range(2 if results else 0):
            await c.do("Push.AcknowledgePushEntries", results=results)
    token = {"provider": "fcm", "token": "replaced"}
    await c.do("Push.SetPushToken", user_id=c.bob, device_id="phone", token=token)
    await c.refused("Push.SetPushToken", user_id=c.bob, device_id="none", token=token)
    for _ in range(2):
        await c.do("Push.DeletePushToken", user_id=c.bob, device_id="tablet")


async def queues(c: Cast) -> None:
    for user, device_id in ((c.bob, "phone"), (c.amy, "phone")):
        device = {"user_id": user, "device_id": device_id}
        seqs = [each["seq"] for each in (await c.do("Message.PullMessages", **device))["deliveries"]]
        await c.do("Message.AcknowledgeMessages", **device, through_seq=seqs[1], seqs=seqs[7:12:2])
        for _ in range(20):
            nacks = [{"seq": seq, "reason": "unreadable"} for seq in [seqs[2], seqs[3], seqs[4]] * 3]
            await c.do("Message.AcknowledgeMessages", **device, nacks=nacks)
        for _ in range(2):
            await c.do("Message.AcknowledgeMessages", **device, through_seq=seqs[12])
        await c.refused("Message.AcknowledgeMessages", **device, through_seq=1 << 52)
    await c.do("Message.RedriveDeadLetters", user_id=c.amy, device_id="phone")
    dead = (await c.do("Message.ListDeadLetters", user_id=c.bob, device_id="phone"))["dead_letters"]
    await c.do("Message.DeleteDeadLetters", user_id=c.bob, device_id="phone", seqs=[dead[0]["seq"]])
    await c.do("Message.PurgeQueue", user_id=c.bob, device_id="tablet")
    for method in ("PurgeQueue", "RedriveDeadLetters", "DeleteDeadLetters"):
        await c.refused(f"Message.{method}", user_id=c.bob, device_id="none")


async def groups(c: Cast) -> None:
    club = {"group_id": c.club}
    await c.refused("Group.CreateGroup", group=club, owner_id=c.nobody)
    await c.refused("Group.AddGroupMembers", **club, user_ids=[c.zoe])
    await c.do("Group.CreateGroup", c.amy, group=club, owner_id=c.amy, member_ids=[c.eve, c.zoe])
    await c.refused("Group.CreateGroup", group=club, owner_id=c.ann)
    await c.send(c.zoe, c.club, "quiet")
    events = {"group": {**club, "membership_events": True}, "update_mask": "membershipEvents"}
    await c.refused("Group.UpdateGroup", **events, etag="1")
    await c.refused("Group.UpdateGroup", **events, actor_id=c.zoe)
    await c.do("Group.UpdateGroup", **events, actor_id=c.amy)
    await c.refused("Group.AddGroupMembers", **club, user_ids=[c.bob], actor_id=c.zoe)
    await c.refused("Group.AddGroupMembers", **club, user_ids=[c.nobody])
    await c.do("Group.AddGroupMembers", **club, user_ids=[c.ann, c.bob, c.eve, c.zoe], actor_id=c.amy)
    await c.refused("Group.RemoveGroupMembers", **club, user_ids=[c.amy], actor_id=c.amy)
    for user, role in ((c.bob, "ADMIN"), (c.bob, "ADMIN"), (c.ann, "OWNER")):
        await c.do(
            "Group.SetGroupMemberRole", **club, user_id=user, role=f"GROUP_ROLE_{role}", actor_id=c.amy
        )
    for user, actor in ((c.nobody, ""), (c.zoe, c.zoe)):
        await c.refused("Group.SetGroupMemberRole", **club, user_id=user, role=2, actor_id=actor)
    await c.refused("Group.RemoveGroupMembers", **club, user_ids=[c.ann], actor_id=c.zoe)
    await c.do("Group.RemoveGroupMembers", **club, user_ids=[c.zoe, c.nobody], actor_id=c.bob)
    await c.send(c.bob, c.club, "without-zoe")
    await c.do("Group.AddGroupMembers", **club, user_ids=[c.zoe])
    await c.send(c.bob, c.club, "with-zoe")
    await c.do("Group.RemoveGroupMembers", **club, user_ids=[c.amy], actor_id=c.amy)
    await c.refused("Group.DeleteGroup", **club, actor_id=c.zoe)
    await c.refused("Group.DeleteGroup", **club, etag="1")
    for _ in range(2):
        await c.do("Group.DeleteGroup", **club)
    await c.do("Group.CreateGroup", group=events["group"], owner_id=c.zoe, member_ids=[c.ann, c.bob])
    await c.send(c.ann, c.club, "again")


async def second_devices(c: Cast) -> None:
    """A device that is registered late has no queued messages, and acts beside the first one."""
    tablet, own = {"user_id": c.amy, "device_id": "tablet"}, {"sender_device_id": "tablet"}
    await c.do("Session.RegisterDevice", **tablet)
    for to in (c.bob, c.team):
        await c.send(c.amy, to, "second-device", own | {"request_receipt": True}, copy_to_sender=True)
        revision = await c.send(c.bob, c.amy if to == c.bob else to, "to-both", {"request_receipt": True})
        await c.do("History.MarkRead", **c.talk(c.amy, to), through_revision=revision, device_id="tablet")
    last = (await c.do("Message.PullMessages", **tablet))["deliveries"][-1]
    await c.do("Message.AcknowledgeMessages", **tablet, through_seq=last["seq"])


async def muting(c: Cast) -> None:
    for user, other, days in (
        (c.bob, c.ann, 1),
        (c.bob, c.team, 300),
        (c.ann, c.amy, 300),
        (c.eve, c.team, 1),
    ):
        muted = {"settings": {"mute_until": c.at(days * DAY_S)}, "device_id": "phone"}
        for _ in range(2):
            await c.do("History.UpdateConversationSettings", **c.talk(user, other), **muted)
    await c.refused("History.UpdateConversationSettings", **c.talk(c.nobody, c.ann), **muted)
    for sender, to in ((c.ann, c.bob), (c.ann, c.team), (c.amy, c.ann)):
        await c.send(sender, to, "no-alert")
    await c.do("History.UpdateConversationSettings", **c.talk(c.eve, c.team), update_mask="muteUntil")
    await c.send(c.ann, c.team, "alert")


async def disappearing(c: Cast) -> None:
    for settings in ({"disappear_after": f"{DAY_S}s"}, {"disappear_after": f"{100 * DAY_S}s"}, {}):
        mask, name = {"update_mask": "disappearAfter"}, settings.get("disappear_after", "never")
        for user, other in ((c.ann, c.bob), (c.amy, c.ann)):
            await c.do("History.UpdateConversationSettings", **c.talk(user, other), settings=settings, **mask)
        await c.do("Group.UpdateGroup", group={"group_id": c.team, **settings}, actor_id=c.ann, **mask)
        for to in (c.bob, c.amy, c.team):
            await c.send(c.ann, to, f"disappears-{name}", {"sender_device_id": "phone"}, copy_to_sender=True)
            await c.do(
                "Message.EditMessage", **c.message(c.ann, to, f"disappears-{name}"), payload=b64("new")
            )
            await c.send(c.ann, to, f"file-{name}", await c.upload(c.ann, f"file-{name}"))
        await c.send(c.bob, c.ann, f"reply-{name}")


async def forwarding(c: Cast) -> None:
    """Forwards files of a direct conversation and of a group, and then deletes the originals."""
    for to, name in ((c.bob, "direct-original"), (c.team, "group-original")):
        file = await c.upload(c.ann, name)
        await c.send(c.ann, to, name, file)
        for onward in (c.amy, c.club):
            await c.send(c.bob, onward, f"forwarded-{name}", file)
        await c.do("Message.DeleteMessage", **c.message(c.ann, to, name))
    await c.do("Message.DeleteMessage", **c.message(c.bob, c.club, "forwarded-direct-original"))
    await c.do("Media.DeleteMedia", user_id=c.ann, media_id="group-original")


async def moderation(c: Cast) -> None:
    await c.send(c.bob, c.team, "offensive", await c.upload(c.bob, "offensive"))
    target = c.message(c.bob, c.team, "offensive")
    await c.refused("Message.DeleteMessage", **target, actor_id=c.amy)
    await c.do("Message.DeleteMessage", **target, actor_id=c.ann)
    await c.send(c.bob, c.team, "scheduled-by-a-member", deliver_time=c.at(DAY_S), keep_history=False)
    group, mask = {"group_id": c.team}, {"update_mask": "adminsOnly", "actor_id": c.ann}
    await c.do("Group.UpdateGroup", group=group | {"admins_only": True}, **mask)
    await c.cannot_send(c.bob, c.team, "not-an-admin")
    await c.send(c.ann, c.team, "announcement")
    await c.do("Group.UpdateGroup", group=group, **mask)
    for user, days in ((c.amy, 1), (c.zoe, 2)):
        await c.do("Admin.SuspendUser", user_id=user, end_time=c.at(days * DAY_S), note="spam")
        await c.send(c.ann, user, "while-suspended")
        await c.do("Admin.SuspendUser", user_id=user)
    await c.refused("Admin.SuspendUser", user_id=c.ann, end_time=c.at(-DAY_S))
    for to in (c.zoe, c.club):
        await c.send(c.ann, to, "scheduled-before-a-block", deliver_time=c.at(DAY_S), keep_history=False)
    await c.do("Contact.BlockUser", user_id=c.zoe, blocked_id=c.ann, scope="BLOCK_SCOPE_DIRECT_AND_GROUPS")
    await c.do("Contact.UnblockUser", user_id=c.zoe, blocked_id=c.ann)


async def clearing(c: Cast) -> None:
    for user, other in ((c.amy, c.bob), (c.amy, c.team), (c.eve, c.team)):
        entries = (await c.do("History.ListHistory", **c.talk(user, other)))["entries"]
        revisions = sorted(int(each["revision"]) for each in entries)
        for through in (revisions[len(revisions) // 2], revisions[0], *([0] if user == c.eve else [])):
            await c.do(
                "History.ClearConversation",
                **c.talk(user, other),
                through_revision=through,
                device_id="phone",
            )
    await c.refused("History.ClearConversation", **c.talk(c.nobody, c.ann))
    for to in (c.amy, c.team):
        await c.send(c.bob, to, "after-clearing")


async def token_claims(c: Cast) -> None:
    """A push token passes between users, as when they share a phone."""
    token = {"provider": "apns", "token": f"shared by {c.tag}"}
    for user in (c.amy, c.zoe, c.amy):
        await c.do("Push.SetPushToken", user_id=user, device_id="phone", token=token)
        await c.send(c.ann, user, f"claimed-by-{user}")


async def subscribe(c: Cast) -> None:
    """Precedes the chapters, which read only `worker`. `brief` drops its events, and `archive` keeps them."""
    for subscription in (
        {"name": "archive", "include_payloads": True, "max_age": f"{30 * DAY_S}s"},
        {"name": "worker", "kinds": ["CHANGE_KIND_SEND", "CHANGE_KIND_GROUP", "CHANGE_KIND_ERASURE"]},
        {"name": "brief", "max_age": f"{DAY_S}s", "max_bytes": 4_096},
        {"name": "deleted"},
        {"name": "reactions", "kinds": ["CHANGE_KIND_REACTION"]},
    ):
        await c.do("Change.UpdateSubscription", subscription=subscription)


async def change_feed(c: Cast) -> None:
    for _ in range(2):
        await c.do("Change.DeleteSubscription", subscription="deleted")
    await c.refused("Change.LeaseChanges", subscription="deleted")
    for name, delay in (("worker", {}), ("worker", {"retry_delay": "60s"}), ("brief", {}), ("worker", None)):
        leased = await c.do("Change.LeaseChanges", subscription=name, max_events=40, lease_duration="3600s")
        await c.send(c.ann, c.bob, f"changed-{leased['header']['revision']}", keep_history=False)
        results = [
            {field: each[field] for field in ("partition", "lease_revision")} for each in leased["batches"]
        ]
        for _ in range(2 if results and delay is not None else 0):
            results = [each | delay for each in results]
            await c.do("Change.AcknowledgeChanges", subscription=name, results=results)


async def reactions(c: Cast) -> None:
    for to, users in ((c.bob, (c.ann, c.bob)), (c.eve, (c.ann, c.eve)), (c.team, (c.ann, c.bob, c.eve))):
        for text in ("liked", "liked-and-deleted"):
            revision = await c.send(c.ann, to, text)
            for value, user in itertools.product(("👎", "", "👍", "👍"), users):
                await c.react(user, c.ann if user == to else to, revision, value)
        await c.do("Message.DeleteMessage", **c.message(c.ann, to, text))
        await c.refused("History.SetReaction", **c.talk(c.ann, to), revision=revision, value=b64("late"))
    await c.refused("History.SetReaction", **c.talk(c.zoe, c.team), revision=revision, value=b64("👍"))


async def reaction_eviction(c: Cast) -> None:
    for is_enabled in (False, True):
        await c.do("Admin.UpdateQuotas", evict_reactions=is_enabled)


async def message_roles(c: Cast) -> None:
    for to in (c.bob, c.team):
        await c.send(c.ann, to, "answer", {"reply_to_revision": await c.send(c.ann, to, "question")})
        for text in ("silent", "silent-and-deleted"):
            await c.send(c.ann, to, text, {"silent": True}, keep_history=False)
        await c.refused("Message.EditMessage", **c.message(c.ann, to, text), payload=b64("edited"))
        await c.do("Message.DeleteMessage", **c.message(c.ann, to, text))
    scoped = {"silent": True, "scope_group_id": c.team}
    await c.send(c.ann, c.bob, "scoped", scoped, keep_history=False)
    await c.cannot_send(c.ann, c.zoe, "scoped", scoped, keep_history=False)
    await c.send("application", c.team, "system", {"system": True})


async def directory(c: Cast) -> None:
    """Follows `prekeys`. A device with a long ID changes its identity key, and runs out of prekeys."""
    device = {"user_id": c.bob, "device_id": "a device with an ID of more than 32 bytes"}
    await c.do("Session.RegisterDevice", **device)
    sets = [{"algorithm": "x25519", "one_time": [{"key_id": n, "data": b64(f"key {n}")} for n in (1, 2)]}]
    for identity in ("first", "second"):
        before = await c.do("Prekey.GetDeviceDirectory", **c.talk(c.ann, c.team))
        keys = {"identity_key": b64(identity), "sets": sets, "low_prekey_threshold": 2}
        await c.do("Prekey.UploadPrekeys", **device, **keys)
    for _ in range(2):
        await c.do("Prekey.TakePrekeys", user_id=c.bob, actor_id=c.ann)
    await c.cannot_send(c.ann, c.team, "outdated", directory_version=before["version"][::-1])
    current = await c.do("Prekey.GetDeviceDirectory", **c.talk(c.ann, c.bob))
    await c.send(c.ann, c.bob, "current", directory_version=current["version"])
    token = {"provider": "webpush", "token": f"browser of {c.tag}", "alerts_only": True}
    await c.do("Push.SetPushToken", **device, token=token)
    await c.send(c.ann, c.bob, "dropped-push", {"silent": True}, keep_history=False)
    leased = await c.do("Push.LeasePushEntries", max_entries=5)
    for entry in leased["entries"]:
        result = {field: entry[field] for field in ("user_id", "device_id", "lease_revision")}
        await c.do("Push.AcknowledgePushEntries", results=[result | {"dropped": True}])


async def resumable_uploads(c: Cast) -> None:
    """The upload `unfinished` has half of its content."""
    for media_id in ("unfinished", "canceled", "resumed"):
        upload = {"user_id": c.ann, "media_id": media_id}
        file = {"size_bytes": 8, "mime_type": "image/png", "metadata": f"filename {b64('holiday.png')}"}
        await c.do("Media.UploadMedia", **upload, action="ACTION_CREATE", **file)
        await c.do("Media.UploadMedia", **upload, action="ACTION_APPEND", data=b64("half"))
    await c.do("Media.UploadMedia", **upload | {"media_id": "canceled"}, action="ACTION_CANCEL")
    await c.refused("Media.UploadMedia", **upload, action="ACTION_APPEND", offset=1, data=b64("rest"))
    stored = await c.do("Media.UploadMedia", **upload, action="ACTION_APPEND", offset=4, data=b64("rest"))
    named = stored["media"]["ref"] | {"file_name": "holiday.png"}
    for to in (c.bob, c.team):
        await c.send(c.ann, to, "named", {"content_type": "CONTENT_TYPE_IMAGE", "media": named})
    await c.upload(c.ann, "", media_id="empty")


async def _forward(c: Cast, name: str) -> None:
    file = await c.upload(c.ann, name)
    await c.send(c.ann, c.bob, name, file)
    await c.send(c.bob, c.amy, name, file)


async def _delete_through_the_forward(c: Cast, name: str) -> None:
    entries = (await c.do("History.ListHistory", **c.talk(c.bob, c.amy)))["entries"]
    (uri,) = (each["message"]["media"]["uri"] for each in entries if each["message"]["message_id"] == name)
    *_, user_id, media_id = map(unquote, uri.split("/"))
    await c.do("Media.DeleteMedia", user_id=user_id, media_id=media_id, whole_file=True)


async def lifetime_policy(c: Cast) -> None:
    for policy in ("LEGACY", "STANDARD"):
        await c.do("Admin.UpdateLifetimePolicy", policy=f"LIFETIME_POLICY_{policy}")
        await _forward(c, f"whole-{policy}")
        await _delete_through_the_forward(c, f"whole-{policy}")


async def lookups(c: Cast) -> None:
    await c.send(c.amy, c.team, "looked-up")
    for user in (c.bob, c.eve):
        message = {"sender_id": c.amy, "group_id": c.team, "message_id": "looked-up"}
        await c.do("Admin.LookupMessage", user_id=user, **message, note="a complaint")


async def channel(c: Cast) -> None:
    """Eve subscribes late."""
    news = {"group_id": c.news}
    group = news | {"broadcast": True}
    await c.refused(
        "Group.CreateGroup", group=group | {"membership_events": True}, owner_id=c.ann, member_ids=[c.ann]
    )
    await c.do("Group.CreateGroup", group=group, owner_id=c.ann, member_ids=[c.ann, c.amy, c.bob, c.zoe])
    for text, keeps in (("post", True), ("unkept-post", False), ("regretted-post", True)):
        await c.send(c.ann, c.news, text, keep_history=keeps)
        await c.do("Message.EditMessage", **c.message(c.ann, c.news, text), payload=b64("corrected"))
    await c.cannot_send(c.bob, c.news, "not-an-admin")
    await c.cannot_send(c.ann, c.news, "with-a-receipt", {"request_receipt": True})
    await c.refused("Group.AddGroupMembers", **news, user_ids=[c.eve], actor_id=c.eve)
    await c.do("Group.UpdateGroup", group=news | {"open": True, "title": "News"})
    await c.do("Group.AddGroupMembers", **news, user_ids=[c.eve], actor_id=c.eve)
    await c.broadcast()
    await c.do("Group.RemoveGroupMembers", **news, user_ids=[c.amy], actor_id=c.amy)
    await c.do("Message.DeleteMessage", **c.message(c.ann, c.news, "regretted-post"))
    await c.send(c.ann, c.news, "illustrated-post", await c.upload(c.ann, "illustration"))
    await c.broadcast()


async def dropped_messages(c: Cast) -> None:
    """Ann learns what Bob's block has dropped."""
    await c.do("Contact.BlockUser", user_id=c.bob, blocked_id=c.ann, scope="BLOCK_SCOPE_DIRECT_AND_GROUPS")
    for to in (c.bob, c.team):
        await c.send(c.ann, to, "dropped-by-a-block")

    async def has_arrived() -> bool:
        entries = (await c.do("History.ListHistory", **c.talk(c.eve, c.team)))["entries"]
        return entries[0]["message"]["message_id"] == "dropped-by-a-block"

    await eventually(has_arrived, "the messages are in Bob's cell")
    await c.do("Contact.UnblockUser", user_id=c.bob, blocked_id=c.ann)


async def retention(c: Cast) -> None:
    for user, limits in ((c.bob, {"max_messages": 12}), (c.amy, {"max_age": f"{DAY_S}s"})):
        settings = {"history_retention": limits, "presence_visibility": "PRESENCE_VISIBILITY_CONTACTS"}
        for mask in ("historyRetention", "presenceVisibility", "presenceVisibility"):
            await c.do("Settings.UpdateUserSettings", user_id=user, settings=settings, update_mask=mask)
    await c.refused("Settings.UpdateUserSettings", user_id=c.nobody, settings=settings, update_mask=mask)
    for group_id, limits in ((c.team, {"max_messages": 12}), (c.club, {"max_age": f"{DAY_S}s"})):
        group = {"group_id": group_id, "title": "Renamed", "history_retention": limits}
        await c.do("Group.UpdateGroup", group=group, update_mask="title,historyRetention")
    for to in (c.bob, c.team):
        await c.send(c.ann, to, "trims")


async def request_ids(c: Cast) -> None:
    client_id = (await c.do("Client.RegisterClient"))["client_id"]
    writes = (
        ("Prekey.TakePrekeys", {"user_id": c.bob, "actor_id": c.ann}),
        ("Contact.BlockUser", {"user_id": c.zoe, "blocked_id": c.nobody}),
        ("Message.SendMessage", c.sending(c.ann, c.zoe, "once")),
        ("Kv.Put", {"key": b64(c.tag), "value": b64("once"), "return_previous": True}),
    )
    for sequence, (method, request) in enumerate(writes, 1):
        numbered = {"client_id": client_id, "sequence": sequence, "first_unacknowledged": 1}
        keyed = {"idempotency_key": b64(f"{c.tag}{sequence:016}")}
        for request_id in (numbered, numbered, keyed, keyed):
            await c.do(method, **request, request_id=request_id)
    await c.refused("Kv.Put", key=b64("another write"), request_id=keyed)


async def erasure(c: Cast) -> None:
    await c.send(c.zoe, c.ann, "last-picture", await c.upload(c.zoe, "last"))
    await c.do("Session.RevokeSessions", user_id=c.zoe)
    await c.do("Session.RegisterDevice", user_id=c.nobody, device_id="phone")
    for user in (c.zoe, c.zoe, c.eve, c.nobody):
        await c.do("Admin.EraseUser", user_id=user, note="on request")
    await c.do("Session.RegisterDevice", user_id=c.eve, device_id="phone")
    await c.send(c.ann, c.eve, "to-a-new-eve")
    await c.send(c.ann, c.team, "goodbye")


CHAPTERS = (
    *(contacts, sessions, prekeys, messages, edits, media, read_markers, push, queues, groups),
    *(second_devices, muting, disappearing, forwarding, moderation, clearing, token_claims, change_feed),
    *(reactions, message_roles, directory, resumable_uploads, lifetime_policy, lookups),
    *(channel, dropped_messages, reaction_eviction, retention, request_ids, erasure),
)


async def auth(c: Cast) -> None:
    """Leaves a role, so that revocations are recorded from here on."""
    grants = [{"access": "ACCESS_READ", "users": "*"}]
    for name in ("kept", "gone", "gone"):
        await c.do("Auth.UpdateRole", role={"name": name, "grants": grants})
        await c.do("Auth.UpdatePrincipal", principal={"name": name, "roles": [name]})
    await c.refused("Auth.UpdatePrincipal", principal={"name": "kept", "roles": ["none"]})
    await c.refused("Auth.CreateToken", principal="none", sha256=b64("0" * 32))
    for number, principal in enumerate(("gone", "kept", "kept")):
        secret = {"sha256": b64(f"{number:032}"), "expire_time": c.at(DAY_S)}
        token = await c.do("Auth.CreateToken", principal=principal, **secret)
    await c.do("Auth.DeleteToken", token_id=token["token_id"])
    await c.do("Auth.DeleteRole", role="gone")
    await c.do("Auth.DeletePrincipal", principal="gone")
    await c.refused("Auth.DeleteRole", role="gone")
    await c.refused("Auth.DeletePrincipal", principal="gone")
    await c.refused("Auth.DeleteIssuer", issuer="gone")
    for audience in ("chat", "talk"):
        await c.do("Auth.UpdateIssuer", issuer={"name": "gone", "audience": audience, "jwks": JWKS})
    partner = {"name": "partner", "audience": "chat", "jwks": JWKS}
    await c.refused("Auth.UpdateIssuer", issuer=partner, secure_defaults=True)
    own_users = {"user_id_prefix": "partner:", "subject_claim": "oid", "login_time_claim": "auth_time"}
    await c.do("Auth.UpdateIssuer", issuer=partner | own_users, secure_defaults=True)
    await c.do("Auth.UpdateIssuer", issuer=partner | own_users | {"required_claims": ["amr=otp"]})
    await c.do("Auth.UpdateIssuer", issuer=partner | own_users, clear_required_claims=True)
    await c.do("Auth.UpdateIssuer", issuer=partner | own_users | {"required_claims": ["amr=mfa"]})
    await c.do("Auth.UpdateIssuer", issuer=partner | own_users)
    await c.do("Session.RegisterDevice", user_id="partner:pat", device_id="phone")
    await c.do("Session.RevokeSessions", user_id="partner:pat", device_id="phone")
    await c.do("Auth.DeleteIssuer", issuer="gone")


async def _set_quotas(c: Cast, **quotas: int) -> None:
    mask = ",".join(re.sub("_(.)", lambda match: match[1].upper(), name) for name in quotas)
    await c.do("Admin.UpdateQuotas", quotas=quotas, update_mask=mask)


_FROM_PHONE = {"sender_device_id": "phone"}
"""Without it, a message without history is a job, and has another limit."""


async def _flood(c: Cast, sender: str, to: str, prefix: str) -> int:
    """Sends until a message is refused, and returns the number that were accepted."""
    accepted = 0
    while True:
        names = (f"{prefix}{accepted + number}" for number in range(100))
        batch = [
            c.sending(sender, to, name, {"payload": b64("x"), **_FROM_PHONE}, keep_history=False)
            for name in names
        ]
        results = (await c.do("Message.BatchSendMessages", requests=batch, allow_partial=True))["results"]
        accepted += sum("response" in each for each in results)
        if "error" in results[-1]:
            return accepted


async def history_quotas(c: Cast) -> None:
    """Follows `introduce`, with a cast of its own. Long conversations are packed, and large ones evicted."""
    await _set_quotas(c, user_history_bytes=1 << 20, group_history_bytes=1 << 20)
    await c.do("Admin.UpdateQuotas", evict_history=True)
    for number, to in itertools.product(range(70), (c.bob, c.team)):
        await c.send(c.ann, to, f"packed-{number}", {"payload": b64(f"line {number} " * 10)})
    await c.do("Group.CreateGroup", group={"group_id": c.club}, owner_id=c.amy, member_ids=[c.zoe])
    for number, to in itertools.product(range(20), (c.zoe, c.club)):
        await c.send(c.amy, to, f"large-{number}", {"payload": b64("x" * 60_000)})
    await c.do("Message.PurgeQueue", user_id=c.zoe, device_id="phone")
    await _set_quotas(c, **QUOTAS)


async def full_queue(c: Cast) -> None:
    """Follows `history_quotas`. Eve's queue ends full, first of one sender's share and then altogether."""
    phone = {"user_id": c.eve, "device_id": "phone"}
    await c.send(c.ann, c.eve, "asks-for-a-receipt", {"request_receipt": True})
    await c.send(c.eve, c.bob, "receipt-is-dropped", {"request_receipt": True})
    assert await _flood(c, c.bob, c.eve, "s") < QUEUE_MESSAGES_MAX / 2
    await c.send(c.bob, c.eve, "beyond-the-share")
    await c.send(c.zoe, c.eve, "within-the-share", _FROM_PHONE, keep_history=False)
    await _set_quotas(c, queue_share_percent=0)
    await _flood(c, c.zoe, c.eve, "f")
    await c.cannot_send(c.ann, c.eve, "no-space", _FROM_PHONE, keep_history=False)
    await c.cannot_send(
        c.ann, c.eve, "no-space-later", _FROM_PHONE, deliver_time=c.at(DAY_S), keep_history=False
    )
    for sender, to in ((c.ann, c.eve), (c.bob, c.eve), (c.ann, c.team), (c.bob, c.team)):
        await c.send(sender, to, "skips-the-queue")
        await c.do("Message.EditMessage", **c.message(sender, to, "skips-the-queue"), payload=b64("edited"))
    await c.send(c.ann, c.team, "dropped", keep_history=False)
    bob = {"user_id": c.bob, "device_id": "phone"}
    next_seq = int((await c.do("Message.GetQueue", **bob))["queue"]["next_seq"])
    await c.do("Message.AcknowledgeMessages", **bob, through_seq=next_seq - 1)
    await c.do("Message.AcknowledgeMessages", **phone, through_seq=20)
    await _flood(c, c.amy, c.eve, "r")
    await _set_quotas(c, **QUOTAS)


async def change_packed_history(c: Cast) -> None:
    """Follows `history_quotas` by more than a day."""
    for to in (c.bob, c.team):
        entries = (await c.do("History.ListHistory", **c.talk(c.ann, to), page_size=1_000))["entries"]
        revisions = {each["message"]["message_id"]: each["revision"] for each in entries}
        edited, deleted = (
            c.message(c.ann, to, n) | {"revision": revisions[n]} for n in ("packed-5", "packed-40")
        )
        await c.do("Message.EditMessage", **edited, payload=b64("edited in a block"))
        await c.do("Message.DeleteMessage", **deleted)
        talk = c.talk(c.bob, c.ann if to == c.bob else to)
        await c.do("History.MarkRead", **talk, through_revision=revisions["packed-50"])
        await c.do("History.ClearConversation", **talk, through_revision=revisions["packed-20"])
        await c.send(c.ann, to, "after-packing")


async def absent_devices(c: Cast) -> None:
    """Leaves three absent devices: Bob's `web`, his `pager` with a push token, and Ann's `vault` with an
    identity key. Ann's `web` returns by connecting, and then by acknowledging."""
    await c.do("Admin.UpdateQuotas", absent_after="1s")
    for user, device in ((c.bob, "web"), (c.bob, "pager"), (c.ann, "web"), (c.ann, "vault")):
        await c.visit(user, device)
    token = {"provider": "fcm", "token": f"pager of {c.tag}"}
    await c.do("Push.SetPushToken", user_id=c.bob, device_id="pager", token=token)
    await c.do("Prekey.UploadPrekeys", user_id=c.ann, device_id="vault", identity_key=b64("vault"))
    own = {"sender_device_id": "phone", "request_receipt": True}

    async def converse(text: str) -> None:
        for sender, to in ((c.ann, c.bob), (c.bob, c.ann), (c.ann, c.team), (c.bob, c.team)):
            for name in (f"{text}-deleted", text):
                await c.send(sender, to, name, own, copy_to_sender=True)
            await c.do("Message.EditMessage", **c.message(sender, to, text), payload=b64("edited"))
            await c.do("Message.DeleteMessage", **c.message(sender, to, f"{text}-deleted"))
        await c.send(c.ann, c.bob, f"{text}-without-history", keep_history=False)

    async def are_absent() -> bool:
        queues = [await c.queued(user, "web") for user in (c.ann, c.bob)]
        return all("synchronize" in each for each in queues)

    await converse("pruned")
    await eventually(are_absent, "the devices are absent")
    await converse("omitted")
    await c.visit(c.ann, "web")
    await c.send(c.bob, c.ann, "after-a-return")

    async def is_pruned() -> bool:
        return "after-a-return" not in await c.queued(c.ann, "web")

    await eventually(is_pruned, "the device is absent again")
    await c.do("Admin.UpdateQuotas", absent_after=ABSENT_AFTER)
    for user, device in ((c.ann, "web"), (c.bob, "phone")):
        queue = (await c.do("Message.GetQueue", user_id=user, device_id=device))["queue"]
        through_seq = int(queue["next_seq"]) - 1
        await c.do("Message.AcknowledgeMessages", user_id=user, device_id=device, through_seq=through_seq)
    message = {"sender_id": c.ann, "message_id": "omitted"}
    await c.do("Admin.LookupMessage", user_id=c.bob, **message, note="an absent device")


async def notifications(c: Cast) -> None:
    """Follows `absent_devices`. Leaves Bob's `pager` with two notifications, and with a message from Amy that
    waits for the end of a mute."""
    muted = {"settings": {"mute_until": c.at(300 * DAY_S)}}
    await c.do("History.UpdateConversationSettings", **c.talk(c.bob, c.amy), **muted)
    await c.send(c.amy, c.bob, "announced-after-the-mute")
    for to in (c.bob, c.team):
        await c.send(c.ann, to, "announced")
    await c.announce(c.bob, "pager")
    await c.do("Message.EditMessage", **c.message(c.ann, c.bob, "announced"), payload=b64("retracted"))
    await c.announce(c.bob, "pager")


async def while_absent(c: Cast) -> None:
    """Follows `notifications`. If the cells are held, these messages reach the absent devices later."""
    for to in (c.bob, c.team):
        await c.send(c.ann, to, "late", {"request_receipt": True})
    await c.send(c.ann, c.bob, "late-without-history", keep_history=False)


async def lost_in_a_restore(c: Cast) -> None:
    """Follows `media`, and leaves references between the cells that the restore of one of them breaks."""
    for sender, to in ((c.ann, c.bob), (c.bob, c.ann), (c.ann, c.team), (c.bob, c.team)):
        await c.send(sender, to, "lost", await c.upload(sender, "lost"), copy_to_sender=True)
    await c.do("Group.AddGroupMembers", group_id=c.team, user_ids=[c.zoe])
    await c.do("Group.RemoveGroupMembers", group_id=c.team, user_ids=[c.eve])
    await c.do("Group.CreateGroup", group={"group_id": c.club}, owner_id=c.ann, member_ids=[c.bob, c.zoe])
    await c.do("Media.DeleteMedia", user_id=c.ann, media_id="shared")
    await c.react(c.bob, c.team, await c.send(c.ann, c.team, "lost-reaction"), "👍")
    await c.do("Session.RevokeSessions", user_id=c.bob, device_id="tablet")
    await c.do("Admin.EraseUser", user_id=c.eve)


async def continue_conversations(c: Cast) -> None:
    """Uses rows from before an upgrade or a restore."""
    own = {"sender_device_id": "phone", "request_receipt": True}
    for sender, to in ((c.ann, c.bob), (c.bob, c.ann), (c.ann, c.team), (c.bob, c.team)):
        await c.send(sender, to, "continued", own, copy_to_sender=True)
        await c.do("Message.EditMessage", **c.message(sender, to, "continued"), payload=b64("edited"))
    for user, other in ((c.ann, c.bob), (c.bob, c.ann), (c.ann, c.team), (c.bob, c.team)):
        last = (await c.do("History.GetConversation", **c.talk(user, other)))["conversation"]["last_entry"]
        await c.do("History.MarkRead", **c.talk(user, other), through_revision=last["revision"])
    phone = {"user_id": c.bob, "device_id": "phone"}
    await c.do("Message.RedriveDeadLetters", **phone)
    deliveries = (await c.do("Message.PullMessages", **phone))["deliveries"]
    await c.do("Message.AcknowledgeMessages", **phone, through_seq=deliveries[len(deliveries) // 2]["seq"])


async def before_the_hold(c: Cast) -> None:
    """Follows `introduce`, and prepares `while_held`."""
    await c.send(c.ann, c.bob, "removed", await c.upload(c.ann, "removed"))
    await c.send(c.ann, c.bob, "withdrawn", await c.upload(c.ann, "withdrawn"))
    await _forward(c, "forwarded")
    await c.do("Contact.BlockUser", user_id=c.bob, blocked_id=c.amy, scope="BLOCK_SCOPE_DIRECT_AND_GROUPS")
    for chapter in (reactions, message_roles, resumable_uploads):
        await chapter(c)


async def while_held(c: Cast) -> None:
    """Causes every cross-shard effect that a command can, and needs none of them to be delivered."""
    own = {"sender_device_id": "phone", "request_receipt": True}
    for number, to in itertools.product(range(3), (c.bob, c.team)):
        await c.send(c.ann, to, f"waiting-{number}", own, copy_to_sender=True)
    for text in ("crossing", "withdrawn-reply"):
        await c.send(c.bob, c.ann, text)
    await c.do("Message.DeleteMessage", **c.message(c.bob, c.ann, "withdrawn-reply"))
    await c.send(c.ann, c.team, "scheduled", deliver_time=c.at(DAY_S), keep_history=False)
    for to in (c.bob, c.team):
        await c.do("Message.EditMessage", **c.message(c.ann, to, "waiting-1"), payload=b64("corrected"))
        await c.send(c.ann, to, "regret")
        await c.do("Message.DeleteMessage", **c.message(c.ann, to, "regret"))
    await c.send(c.ann, c.bob, "picture", await c.upload(c.ann, "picture"))
    await c.send(c.ann, c.bob, "gone", await c.upload(c.ann, "gone"))
    for media_id in ("removed", "gone"):
        await c.do("Media.DeleteMedia", user_id=c.ann, media_id=media_id)
    for talk in ({"peer_id": c.ann}, {"group_id": c.team}):
        last = (await c.do("History.GetConversation", user_id=c.bob, **talk))["conversation"]["last_entry"]
        await c.do("History.MarkRead", user_id=c.bob, **talk, through_revision=last["revision"])
    await c.do("Message.AcknowledgeMessages", user_id=c.bob, device_id="tablet", through_seq=3)
    entries = (await c.do("History.ListHistory", user_id=c.ann, peer_id=c.bob))["entries"]
    (revision,) = (each["revision"] for each in entries if each["message"]["message_id"] == "withdrawn")
    await c.do("Message.DeleteMessage", **c.message(c.ann, c.bob, "withdrawn"), revision=revision)
    await c.do("Group.CreateGroup", group={"group_id": c.club}, owner_id=c.ann, member_ids=[c.bob, c.zoe])
    await c.do("Group.RemoveGroupMembers", group_id=c.club, user_ids=[c.zoe])
    (revision,) = (each["revision"] for each in entries if each["message"]["message_id"] == "hello")
    for user, peer in ((c.ann, c.bob), (c.bob, c.ann)):
        await c.react(user, peer, revision, "❤")
    await c.send(c.amy, c.team, "blocked")
    await _delete_through_the_forward(c, "forwarded")
    for user in (c.ann, c.bob):
        await c.do("Prekey.UploadPrekeys", user_id=user, device_id="phone", identity_key=b64(user))
    lease_id = (await c.do("Lease.GrantLease", ttl_ms=DAY_S * 1_000))["lease"]["lease_id"]
    await c.do("Session.OpenSession", user_id=c.eve, device_id="phone", lease_id=lease_id)
    await c.do("Session.RevokeSessions", user_id=c.eve)
    await c.do("Admin.EraseUser", user_id=c.eve)
