"""A browser chat with rooms and direct messages that survives node, service and browser failures.

    kvraft dev --data-dir ./data
    pip install 'fastapi[standard]'
    KVRAFT_ENDPOINTS=127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005 uvicorn --app-dir examples/chat chat:app

Then open http://127.0.0.1:8000 in two windows. The service is stateless and can run as several instances.

Each browser is a device with its own queue. It acknowledges the messages it displays; the rest are
redelivered when it reconnects. It also resends unconfirmed messages, which the cluster deduplicates by ID.
This example has no authentication.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import FastAPI, WebSocket, WebSocketDisconnect
from fastapi.responses import FileResponse

from kvraft.client import Aborted, AlreadyExists, Client, KvraftError, ReceivedMessage

ELSEWHERE = 4001
PAGE = Path(__file__).with_name("chat.html")


@asynccontextmanager
async def connected(app: FastAPI) -> AsyncIterator[None]:
    """Creates the client that all connections share."""
    async with Client(os.environ["KVRAFT_ENDPOINTS"]) as client:
        app.state.client = client
        yield


app = FastAPI(lifespan=connected)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(PAGE)


@app.websocket("/rooms/{room}")
async def chat(browser: WebSocket, room: str, user: str, device: str) -> None:
    """Serves one browser in a room until it disconnects."""
    client: Client = browser.app.state.client
    await browser.accept()
    await client.sessions.register_device(user, device)
    await enter(client, room, user)
    shown: dict[int, ReceivedMessage] = {}
    try:
        async with asyncio.TaskGroup() as both_ways:
            both_ways.create_task(deliver(client, browser, user, device, shown))
            both_ways.create_task(listen(client, browser, user, room, shown))
    except* WebSocketDisconnect:
        pass
    except* Aborted:  # another window of this browser took over the session
        await browser.close(ELSEWHERE, "connected elsewhere")


async def enter(client: Client, room: str, user: str) -> None:
    try:
        await client.groups.create(room, user)
    except AlreadyExists:
        await client.groups.add(room, [user])


async def deliver(
    client: Client, browser: WebSocket, user: str, device: str, shown: dict[int, ReceivedMessage]
) -> None:
    """Forwards room and direct messages to the browser."""
    async for received in client.messages.receive(user, device):
        message = received.message
        if message.silent:
            received.ack_soon()
            continue
        shown[received.seq] = received
        await browser.send_json(
            {"seq": received.seq, "from": message.sender_id, "room": message.group_id, "text": received.text}
        )


async def listen(
    client: Client, browser: WebSocket, user: str, room: str, shown: dict[int, ReceivedMessage]
) -> None:
    """Handles browser frames: {"shown": seq}, or {"id": ..., "text": ...}, with `to` for a direct message."""
    while True:
        said = await browser.receive_json()
        if "shown" in said:
            shown.pop(said["shown"]).ack_soon()
            continue
        to = said.get("to", "")
        try:
            await client.messages.send(
                user, to=to, group="" if to else room, text=said["text"], message_id=said["id"]
            )
        except KvraftError as error:
            await browser.send_json({"refused": said["id"], "why": str(error)})
        else:
            await browser.send_json({"sent": said["id"]})
