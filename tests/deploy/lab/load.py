"""Users who chat through the gateways, with a record of every message.

Each user sends from a phone, in turn to the next user and to a group of all, and also receives on a laptop.
One more user stays offline until `verify_stored`, so that messages wait in a queue.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
import ssl
import threading
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import jwt

from kvraft.v1 import group_pb2, history_pb2, message_pb2
from tests.cluster.support.devices import text
from tests.deploy.lab.device import Device
from tests.deploy.lab.ledger import Faults, Ledger, Pause, Sent

URL = "wss://chat.example.org/v1/device"
MESSAGES_PER_S = 5
DURATION_MAX_S = 3600
PATIENCE_S = 120.0
OFFLINE_SHARE = 10
"""Every so many messages, a user writes to the offline user."""


@dataclass(frozen=True)
class Issuer:
    """An identity provider with an ES256 key in a PEM file."""

    name: str
    key_file: Path
    key_id: str
    audience: str = "chat"

    def token(self, user: str, device: str = "") -> str:
        now = int(time.time())
        claims = {"iss": self.name, "aud": self.audience, "sub": user, "iat": now, "auth_time": now}
        claims |= {"exp": now + DURATION_MAX_S, **({"dev": device} if device else {})}
        return jwt.encode(claims, self.key_file.read_text(), "ES256", headers={"kid": self.key_id})


class Load:
    """Runs in its own thread. A `with` block starts it, and at its end checks only the phases' pauses."""

    def __init__(self, issuer: Issuer, users: int = 3, url: str = URL, ca_file: Path | None = None) -> None:
        trusted = ssl.create_default_context(cafile=ca_file)
        run = secrets.token_hex(2)
        self.users = [f"{run}-{number}" for number in range(users)]
        self.group, self.offline_user = f"{run}-all", f"{run}-off"
        self.ledger = Ledger()
        self.pauses: dict[str, Pause] = {}
        """The longest pause of each finished phase."""
        self.events: list[tuple[float, str]] = []
        """Connections and errors, and the times at which this process itself got no CPU."""
        self._long_pauses: list[str] = []
        self._online = [f"{user}/{device}" for user in self.users for device in ("phone", "laptop")]
        self._offline = f"{self.offline_user}/phone"
        self._devices = {
            name: Device(
                url,
                trusted,
                name.partition("/")[2],
                partial(issuer.token, *name.split("/")),
                partial(self._on_message, name),
                partial(self._log, name),
            )
            for name in (*self._online, self._offline)
        }
        self._numbers = {user: itertools.count(1) for user in self.users}
        self._has_group = self._is_sending = False
        self._senders: list[asyncio.Task[None]] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def __enter__(self) -> Load:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.close()
        assert kind or not self._long_pauses, "\n".join(self._long_pauses)

    def start(self) -> None:
        """Connects and begins to send, also after `stop`."""
        self._await(self._start())

    def stop(self) -> None:
        """Completes the sends in flight, waits for their deliveries and disconnects. Raises AssertionError if
        a device has lost, duplicated or reordered a message."""
        self._await(self._stop())
        assert not (faults := self.faults()), str(faults)

    def verify_stored(self) -> None:
        """Checks a stopped load again, with new tokens and sessions: every user's history, the queue of the
        offline user, and that no device receives a message again. Raises AssertionError."""
        self._await(self._read_stored())
        histories = [f"{user}/history" for user in (*self.users, self.offline_user)]
        assert not (faults := self.ledger.faults([*self._devices, *histories])), str(faults)

    def faults(self) -> Faults:
        """Returns those of the online devices. While the load runs, `lost` includes messages in flight."""
        return self.ledger.faults(self._online)

    @contextmanager
    def phase(self, name: str, pause_max_s: float | None = None) -> Iterator[None]:
        """Records the longest pause of any user's sends or any device's deliveries in `pauses`. The phase
        lasts until the service has recovered. A pause above the limit fails the `with` block at its end."""
        start = time.monotonic()
        yield
        self._await(self._recover())
        pause = self.pauses[name] = self.ledger.longest_pause(
            self.users, self._online, start, time.monotonic()
        )
        summary = f"{name}: the longest pause is {pause.seconds:.1f} s, in the {pause.subject}"
        print(f"=== {summary}; the phase took {time.monotonic() - start:.0f} s", flush=True)
        if pause_max_s is not None and pause.seconds > pause_max_s:
            self._long_pauses.append(f"{summary}\n{self.story(pause.start - 2, pause.seconds + 3)}")

    def story(self, start: float, seconds: float) -> str:
        """Returns the events of a period of the monotonic clock, with times in UTC as in the logs."""
        offset = time.time() - time.monotonic()
        return "\n".join(
            f"{time.strftime('%H:%M:%S', time.gmtime(at + offset))}.{int((at + offset) % 1 * 10)} {event}"
            for at, event in list(self.events)
            if start <= at <= start + seconds
        )

    def close(self) -> None:
        asyncio.run_coroutine_threadsafe(self._disconnect(), self._loop).result()
        asyncio.run_coroutine_threadsafe(self._loop.shutdown_default_executor(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _await(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs it in the load's thread. Raises the error of a device or a sender that has given up."""
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        start = time.monotonic()
        try:
            while True:
                for task in list(self._tasks):
                    if task.done() and not task.cancelled():
                        task.result()
                if future.done():
                    return future.result()
                assert time.monotonic() < start + PATIENCE_S, (
                    f"the load is stuck\n{self.story(start, PATIENCE_S)}"
                )
                time.sleep(0.05)
        finally:
            future.cancel()

    async def _start(self) -> None:
        if not self._has_group:
            await self._connect(list(self._devices))
            owner, *members = self.users
            request = group_pb2.CreateGroupRequest(
                group={"group_id": self.group},
                owner_id=owner,
                member_ids=members,
                request_id={"idempotency_key": secrets.token_bytes(16)},
            )
            await self._devices[f"{owner}/phone"].call(request)
            await self._disconnect()
            self._has_group = True
        await self._connect(self._online)
        self._is_sending = True
        self._senders = [asyncio.create_task(self._send(user)) for user in self.users]
        self._tasks += [*self._senders, asyncio.create_task(self._watch_own_delays())]
        await self._recover()

    async def _stop(self) -> None:
        self._is_sending = False
        await asyncio.gather(*self._senders)
        deadline = time.monotonic() + PATIENCE_S / 2
        while True:
            await asyncio.sleep(1)
            if not self.faults().lost or time.monotonic() > deadline:
                break
        await self._disconnect()

    async def _connect(self, names: list[str]) -> None:
        self._tasks += [asyncio.create_task(self._devices[name].run()) for name in names]
        for name in names:
            await self._devices[name].is_drained.wait()

    async def _disconnect(self) -> None:
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _recover(self) -> None:
        """Returns when everyone has made progress for 2 s."""
        while True:
            start = time.monotonic()
            await asyncio.sleep(2)
            if self.ledger.longest_pause(self.users, self._online, start, time.monotonic()).seconds < 1.5:
                return

    async def _send(self, user: str) -> None:
        interval = len(self.users) / MESSAGES_PER_S
        position = self.users.index(user)
        peer = self.users[(position + 1) % len(self.users)]
        end = time.monotonic() + DURATION_MAX_S
        await asyncio.sleep(position / MESSAGES_PER_S)
        while self._is_sending:
            start = time.monotonic()
            assert start < end, f"the load ends after {DURATION_MAX_S} s"
            number = next(self._numbers[user])
            to = self.offline_user if number % OFFLINE_SHARE == 1 else peer if number % 2 else self.group
            message = Sent(user, to, number)
            readers = self.users if to == self.group else (user, to)
            receivers = {f"{each}/{part}" for each in readers for part in ("phone", "laptop", "history")}
            self.ledger.attempt(message, receivers - {f"{user}/phone"})
            request = text(to, str(message), is_group=to == self.group)
            request.copy_to_sender = to != self.group
            await self._devices[f"{user}/phone"].call(request)
            self.ledger.acknowledge(message, time.monotonic())
            await asyncio.sleep(start + interval - time.monotonic())

    async def _read_stored(self) -> None:
        await self._connect(list(self._devices))
        everyone = (*self.users, self.offline_user)
        for user in everyone:
            conversations = [{"peer_id": each} for each in everyone if each != user]
            conversations += [{"group_id": self.group}] if user in self.users else []
            entries = [entry for each in conversations for entry in await self._history(user, each)]
            self.ledger.replace(
                f"{user}/history", (Sent.parse(each.message.payload.decode()) for each in entries)
            )
        await self._disconnect()

    async def _history(self, user: str, conversation: dict[str, str]) -> list[history_pb2.HistoryEntry]:
        request = history_pb2.ListHistoryRequest(
            user_id=user, direction="HISTORY_DIRECTION_FORWARD", page_size=1000, **conversation
        )
        entries = []
        while True:
            page = await self._devices[f"{user}/phone"].call(request)
            if page.incomplete:
                await asyncio.sleep(1)
                continue
            entries += page.entries
            if not page.next_page_token:
                return entries
            request.page_token = page.next_page_token

    async def _watch_own_delays(self) -> None:
        while True:
            start = time.monotonic()
            await asyncio.sleep(0.1)
            if (delay := time.monotonic() - start - 0.1) > 0.3:
                self._log("the load itself", f"ran {delay:.1f} s late")

    def _on_message(self, device: str, message: message_pb2.Message) -> None:
        if message.content_type == message_pb2.CONTENT_TYPE_TEXT:
            self.ledger.deliver(device, Sent.parse(message.payload.decode()), time.monotonic())

    def _log(self, subject: str, event: str) -> None:
        self.events.append((time.monotonic(), f"{subject} {event}"))
