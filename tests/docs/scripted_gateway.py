"""Serves `examples/browser` and the chat SDK to a page, with an account of any size and without a cluster."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from typing import Any
from urllib.parse import urlsplit

from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from kvraft.v1.history_pb2 import SynchronizeRequest, SynchronizeResponse
from tests.cluster.support.harness import PATIENCE_S
from tests.docs.blocks import ROOT
from tests.docs.messenger import SERVER, Device

ORIGIN = "https://messenger.test"
SDK = ROOT / "kvraft" / "gateway" / "static" / "chat.js"
BATCH = 500


class ScriptedGateway:
    """Ann has one unread message from each of user1 to userN. A message's text is its revision.

    Every third message from Bob is a reply.
    """

    def __init__(self, conversations: int) -> None:
        self.revision = self._conversations = conversations
        self.watched: list[str] = []
        """The users whose presence the page watches."""
        self.overloaded: set[str] = set()
        """The methods whose calls are refused for now."""
        self.later_pages = asyncio.Event()
        """While it is clear, only the first page of conversations arrives."""
        self.later_pages.set()
        self._start_ms = int(time.time() * 1_000) - 600_000
        self._unread = Counter(f"user{number + 1}" for number in range(conversations))
        self._socket: Any = None
        self._acknowledged = 0
        self._has_acknowledged = asyncio.Event()

    async def open(self, profile: Any) -> Device:
        await profile.route("**/*", self._serve)
        await profile.route_web_socket("**/*", self._accept)
        page = await profile.new_page()
        await page.goto(f"{ORIGIN}/?user=ann&device=browser")
        return Device(page)

    async def deliver(self, sender: str, count: int = 1, reply_to: int = 0) -> str:
        """Returns the last text, once the page has acknowledged it."""
        for done in range(0, count, BATCH):
            revisions = range(self.revision + 1, self.revision + 1 + min(BATCH, count - done))
            self.revision = revisions[-1]
            self._unread[sender] += len(revisions)  # the SDK corrects this by its own read marker
            unread = {"count": self._unread[sender]}
            self._send(
                deliveries=[
                    {"seq": each, "unread": unread, **self._entry(each, sender, reply_to)}
                    for each in revisions
                ]
            )
            while self._acknowledged < self.revision:
                self._has_acknowledged.clear()
                await asyncio.wait_for(self._has_acknowledged.wait(), PATIENCE_S)
        return str(self.revision)

    async def _serve(self, route: Any) -> None:
        path = urlsplit(route.request.url).path[1:] or "index.html"
        if path in ("token", "config.json"):
            await route.fulfill(json={"gateway": ""})
        else:
            await route.fulfill(path=SDK if path == "v1/chat.js" else SERVER.with_name("public") / path)

    def _accept(self, socket: Any) -> None:
        self._socket = socket
        socket.on_message(self._receive)

    def _send(self, **fields: Any) -> None:
        self._socket.send(ConnectDeviceResponse(**fields).SerializeToString())

    async def _receive(self, data: bytes) -> None:
        frame = ConnectDeviceRequest.FromString(data)
        if frame.HasField("hello"):
            self._send(ready={"user_id": "ann", "device_id": "browser", "device_revision": 1})
        if frame.HasField("watch_presence"):
            self.watched = list(frame.watch_presence.user_ids)
        if frame.ping:
            self._send(pong=frame.ping)
        self._acknowledged = max(self._acknowledged, frame.acknowledge_through_seq)
        self._has_acknowledged.set()
        for call in frame.calls:
            if call.method in self.overloaded:
                self._send(results=[{"id": call.id, "error": {"reason": "OVERLOADED", "applied": "no"}}])
                continue
            response = b""
            if call.method == "Synchronize":
                page = await self._synchronize(SynchronizeRequest.FromString(call.request))
                response = page.SerializeToString()
            self._send(results=[{"id": call.id, "response": response}])

    async def _synchronize(self, request: SynchronizeRequest) -> SynchronizeResponse:
        if request.cursor == "end":
            return SynchronizeResponse(cursor="end")
        if request.cursor:
            await self.later_pages.wait()
        first = int(request.cursor or self._conversations)
        rest = max(0, first - (request.page_size or 50))
        page = SynchronizeResponse(
            reload=not request.cursor, snapshot=True, has_more=rest > 0, cursor=str(rest or "end")
        )
        for number in range(first, rest, -1):
            entry = self._entry(number, peer := f"user{number}")
            conversation = {"peer_id": peer, "last_entry": entry, "unread_count": 1}
            page.changes.add(peer_id=peer, conversation=conversation, reset_timeline=True, entries=[entry])
        return page

    def _entry(self, revision: int, sender: str, reply_to: int = 0) -> dict[str, Any]:
        seconds, milliseconds = divmod(self._start_ms + revision, 1_000)
        message: dict[str, Any] = {"message_id": f"m{revision}", "sender_id": sender, "user_id": "ann"}
        if reply_to or (sender == "bob" and revision % 3 == 0):
            message["reply_to_revision"] = reply_to or revision - 1
        return {
            "revision": revision,
            "accept_time": {"seconds": seconds, "nanos": milliseconds * 1_000_000},
            "message": message | {"content_type": "CONTENT_TYPE_TEXT", "payload": b"%d" % revision},
        }
