"""One connection at a time: the hello, calls, pings, token refresh, presence and close reasons."""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator
from typing import Any, Protocol, TypeVar

from google.protobuf.message import Message as Proto

from kvraft.v1.device_pb2 import ConnectDeviceRequest as Request
from kvraft.v1.device_pb2 import ConnectDeviceResponse as Response
from kvraft.v1.device_pb2 import DeviceError
from kvraft.v1.message_pb2 import Delivery

from .store import Store

T = TypeVar("T")
P = TypeVar("P", bound=Proto)
Task = Generator[int | Proto, Any, T]
"""A coroutine that yields a delay in milliseconds or a request. It is canceled when its connection ends."""

FINAL = {
    "SESSION_REVOKED",
    "DEVICE_NOT_FOUND",
    "SESSION_SUPERSEDED",
    "TOO_MANY_DEVICES",
    "INVALID_ARGUMENT",
    "FORBIDDEN",
}


class Platform(Protocol):
    """The device. It runs each input as one transaction on the store, and emits only after the commit."""

    now: int
    token: str
    random: random.Random
    timers: dict[str, tuple[int, Callable[[], None]]]

    def emit(self, event: str, value: object) -> None: ...


class CallError(Exception):
    def __init__(self, error: DeviceError) -> None:
        self.error = error
        self.transient = bool(
            error.retry_after_ms or error.applied == "unknown" or error.reason == "CREDENTIALS_INVALID"
        )


class Connection(ABC):
    def __init__(self, platform: Platform, store: Store, user: str, device: str) -> None:
        self.platform, self.store, self.user, self.device = platform, store, user, device
        self.phase = "closed"
        self.error = ""
        self.background = False
        self.failures = self.presence_failures = self.last_id = 0
        self.parts = b""
        self.tasks: dict[str, Task[None]] = {}
        self.calls: dict[int, str] = {}
        self.watched: list[str] = []
        self.presence: dict[str, bool] = {}

    @abstractmethod
    def on_ready(self) -> None: ...

    @abstractmethod
    def on_delivery(self, delivery: Delivery) -> None: ...

    def now(self) -> int:
        return self.platform.now + self.store.clock_offset_ms

    def after(self, name: str, ms: int, action: Callable[[], None]) -> None:
        self.platform.timers[name] = (self.platform.now + ms, action)

    def backoff(self, failures: int) -> int:
        return self.platform.random.randint(1, min(500 << failures, 20_000))

    def send(self, **fields: Any) -> None:
        if self.phase in ("open", "ready"):
            self.platform.emit("send", Request(**fields).SerializeToString())

    def connect(self) -> None:
        if self.phase == "closed":
            self.phase = "opening"
            self.platform.timers.pop("reconnect", None)
            self.platform.emit("connect", "kvraft.v1.proto")
            self.after("idle", 25_000, self.ping)

    def on_open(self) -> None:
        self.phase = "open"
        hello = Request.Hello(
            token=self.platform.token,
            user_id=self.user,
            device_id=self.device,
            processed_through_seq=self.store.processed_through_seq,
            earlier_seqs=self.store.earlier_seqs,
            device_revision=self.store.device_revision,
            registration_id=self.store.registration_id,
            previous_epoch=self.store.epoch,
            ephemeral_read_receipts=True,
            receipt_markers=True,
            advance_cursor=True,
            push_when_unreachable=True,
            background=self.background,
            split_frames=True,
        )
        self.send(hello=hello)
        self.send_watch()

    def ping(self) -> None:
        self.send(ping=self.platform.now)
        self.after("idle", 20_000, lambda: self.close(DeviceError()))

    def close(self, error: DeviceError) -> None:
        self.platform.emit("close", True)
        self.on_close(error)

    def on_close(self, error: DeviceError) -> None:
        if self.phase == "closed":
            return
        self.phase, self.parts = "closed", b""
        for collection in (self.tasks, self.calls, self.presence, self.platform.timers):
            collection.clear()
        if error.retry_after_ms:
            self.after("reconnect", error.retry_after_ms, self.connect)
        elif error.reason == "SESSION_OPEN":
            self.store.epoch = int(error.metadata["epoch"])
            self.connect()
        elif error.reason in FINAL:
            self.error = error.reason
        else:
            if error.reason == "USER_SUSPENDED":
                self.error = error.reason
            self.after("reconnect", self.backoff(self.failures), self.connect)
            self.failures += 1

    def on_message(self, data: bytes) -> None:
        self.after("idle", 25_000, self.ping)
        frame = Response.FromString(data)
        if frame.part:
            self.parts += frame.part
            if not frame.is_last_part:
                return
            frame, self.parts = Response.FromString(self.parts), b""
        if frame.HasField("server_time"):
            self.store.clock_offset_ms = frame.server_time.ToMilliseconds() - self.platform.now
        if frame.HasField("ready"):
            self.accept(frame.ready)
        if frame.HasField("refreshed"):
            self.plan_refresh(frame.refreshed)
        for result in frame.results:
            self.resume(self.calls.pop(result.id), result)
        for delivery in frame.deliveries:
            self.on_delivery(delivery)
            if delivery.seq:
                self.store.move_queue_cursor(delivery.seq)
        if any(delivery.seq for delivery in frame.deliveries):
            self.send(acknowledge_through_seq=self.store.processed_through_seq)
        self.on_presence(frame)
        if frame.HasField("close"):
            self.close(frame.close)

    def accept(self, ready: Response.Ready) -> None:
        self.phase, self.failures, self.error = "ready", 0, ""
        self.store.epoch = ready.epoch
        self.store.device_revision, self.store.registration_id = ready.device_revision, ready.registration_id
        self.store.move_queue_cursor(ready.processed_through_seq)
        self.plan_refresh(ready)
        self.on_ready()

    def plan_refresh(self, grant: Response.Ready | Response.Refreshed) -> None:
        self.platform.timers.pop("refresh", None)
        if grant.HasField("expire_time"):
            left = grant.expire_time.ToMilliseconds() - self.now()
            self.after(
                "refresh", max(left * 3 // 4, 1000), lambda: self.send(refresh_token=self.platform.token)
            )

    def set_background(self, value: bool) -> None:
        self.background = value
        self.send(background=value)

    def watch(self, users: list[str]) -> None:
        self.watched = users
        self.presence = {user: online for user, online in self.presence.items() if user in users}
        self.send(watch_presence=Request.Subscription(user_ids=users))

    def send_watch(self) -> None:
        if self.watched:
            self.watch(self.watched)

    def on_presence(self, frame: Response) -> None:
        for presence in frame.presences:
            self.presence_failures = 0
            self.presence.pop(presence.user_id, None)
            if presence.user_id in self.watched and not presence.unavailable:
                self.presence[presence.user_id] = presence.online
        if frame.HasField("presence_error"):
            self.presence.clear()
            delay = max(self.backoff(self.presence_failures), frame.presence_error.retry_after_ms)
            self.presence_failures += 1
            self.after("presence", delay, self.send_watch)

    def spawn(self, name: str, task: Task[None]) -> None:
        """Starts a task, unless there is no connection or one of that name is running."""
        if self.phase == "ready" and name not in self.tasks:
            self.tasks[name] = task
            self.resume(name, None)

    def resume(self, name: str, result: Response.Result | None) -> None:
        try:
            wanted = self.tasks[name].send(result)
        except StopIteration:
            del self.tasks[name]
            return
        if isinstance(wanted, int):
            self.after(name, wanted, lambda: self.resume(name, None))
        else:
            self.last_id += 1
            self.calls[self.last_id] = name
            method = wanted.DESCRIPTOR.name.removesuffix("Request")
            self.send(
                calls=[Request.Call(id=self.last_id, method=method, request=wanted.SerializeToString())]
            )

    def call(self, request: Proto, response: type[P]) -> Task[P]:
        result = yield request
        if result.HasField("error"):
            raise CallError(result.error)
        return response.FromString(result.response)

    def retry(self, attempt: Callable[[], Task[T]]) -> Task[T]:
        """Repeats an idempotent step until it succeeds or fails permanently."""
        failures = 0
        while True:
            try:
                return (yield from attempt())
            except CallError as failure:
                if not failure.transient:
                    raise
                yield max(self.backoff(failures), failure.error.retry_after_ms)
                failures += 1
