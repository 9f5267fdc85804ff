"""End users who chat through a gateway, each with a JWT, on a secured cluster of two cells."""

from __future__ import annotations

import asyncio
import base64
import itertools
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import Any, TypeVar

from kvraft.client import SyncClient
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import Answer, Front, bearer, secured_front
from tests.cluster.support.harness import PATIENCE_S
from tests.cluster.support.media_site import post

T = TypeVar("T")
HOLD_ID, HOLD_S = 7, 60
DEVICES = ("phone", "laptop")

Position = tuple[str, int]
"""A message's ID and revision."""


def positions(entries: list[Any]) -> list[Position]:
    """Of history entries or deliveries."""
    return [(each["message"]["messageId"], int(each["revision"])) for each in entries]


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class ChatCells:
    def __init__(self, runner: asyncio.Runner, cells: Cells, gateway: Front, admin: SyncClient) -> None:
        self._runner, self.cells, self.gateway, self.admin = runner, cells, gateway, admin
        self._numbers = itertools.count()

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        return self._runner.run(call)

    def new_id(self, cell_id: int) -> str:
        """An unused ID for a user or group in a cell."""
        return self.run(self.cells.user_in(cell_id, f"id{next(self._numbers)}-"))

    def user(self, cell_id: int) -> User:
        return User(self, self.new_id(cell_id)).register()

    def settle(self) -> None:
        self.run(self.cells.settled())

    @contextmanager
    def hold(self, is_held: bool = True) -> Iterator[Callable[[], object]]:
        """Pauses delivery between the cells as a backup does, and yields a function that extends the pause.
        Afterwards the outboxes are empty."""

        def extend() -> object:
            return is_held and self.admin.cells.hold(HOLD_ID, HOLD_S)

        extend()
        try:
            yield extend
        finally:
            has_lasted = not is_held or self.admin.cells.hold(HOLD_ID, 0).held
        assert has_lasted
        self.settle()

    @contextmanager
    def traffic(self, cell_id: int) -> Iterator[None]:
        """Keeps one cell busy, so that its revision runs ahead of the other's."""
        user, numbers, stop = self.user(cell_id), itertools.count(), threading.Event()

        def send_batch() -> None:
            sends = [
                {"message": user.message(user, str(number)), "collapseKey": "latest"}
                for number in itertools.islice(numbers, 20)
            ]
            response = user.call("POST", "/v1/messages:batchSend", {"requests": sends})
            assert not any("error" in each for each in response["results"]), response

        def write() -> None:
            while not stop.wait(0.02):
                send_batch()

        send_batch()  # the cell is ahead before the caller begins
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                stop.set()
            writer.result()


@contextmanager
def running(cells: Cells) -> Iterator[ChatCells]:
    """Starts the cells and a gateway that is given only cell 0."""
    with asyncio.Runner() as runner, ExitStack() as stack:
        runner.run(cells.__aenter__())
        stack.callback(lambda: runner.run(cells.__aexit__(None, None, None)))
        admin = SyncClient(cells.endpoints, tls=cells[0].auth.admin_tls, timeout_s=PATIENCE_S)
        yield ChatCells(
            runner, cells, stack.enter_context(secured_front(cells[0])), stack.enter_context(admin)
        )


class User:
    """Writes from the phone, and also has a laptop. `to` is a `User` or a group's ID."""

    def __init__(self, site: ChatCells, user_id: str, *, is_renewed: bool = False) -> None:
        """`is_renewed`: an erasure or restore has just revoked the tokens issued up to this second."""
        self.id, self._gateway, self._path = user_id, site.gateway, f"/v1/users/{user_id}"
        self._mint = site.cells[0].user_token
        self.log_in(time.time() + 2 * is_renewed)

    def log_in(self, issued_s: float | None = None) -> None:
        self._tokens = {each: self._mint(self.id, device_id=each, issued_s=issued_s) for each in DEVICES}

    def register(self) -> User:
        for device in DEVICES:
            self.call("PUT", f"{self._path}/devices/{device}", device=device)
        return self

    def ask(self, verb: str, path: str, body: Any = None, device: str = "phone") -> Answer:
        return self._gateway.ask(verb, path, body, bearer(self._tokens[device]))

    def call(self, verb: str, path: str, body: Any = None, device: str = "phone") -> Any:
        answer = self.ask(verb, path, body, device)
        assert answer.status == 200, answer.body
        return answer.json

    def message(self, to: User | str, name: str, media: Any = None) -> dict[str, Any]:
        content = {"contentType": "CONTENT_TYPE_TEXT", "payload": encoded(name)}
        if media is not None:
            content = {"contentType": "CONTENT_TYPE_IMAGE", "media": media}
        return {"messageId": name, "senderDeviceId": "phone"} | _destination(to) | content

    def send(self, to: User | str, name: str, media: Any = None) -> Position:
        """Sends with history and with a copy for the laptop. The text is the message's ID."""
        request = {"message": self.message(to, name, media), "keepHistory": True, "copyToSender": True}
        return name, int(self.call("POST", "/v1/messages", request)["header"]["revision"])

    def edit(self, to: User | str, name: str, text: str) -> None:
        request = {"messageId": name, "payload": encoded(text)} | _destination(to)
        self.call("POST", "/v1/messages:edit", request)

    def delete(self, to: User | str, name: str) -> None:
        assert self.call("POST", "/v1/messages:delete", {"messageId": name} | _destination(to))["deleted"]

    def create_group(self, group_id: str, *members: User) -> None:
        request = {"group": {"groupId": group_id}, "ownerId": self.id, "memberIds": [m.id for m in members]}
        self.call("POST", "/v1/groups", request)

    def groups(self) -> list[str]:
        return [each["groupId"] for each in self.call("GET", f"{self._path}/groups")["groups"]]

    def history(self, to: User | str, after: int = 0, page_size: int = 50) -> list[Any]:
        """Pages forward from a revision."""
        conversation = f"peerId={to.id}" if isinstance(to, User) else f"groupId={to}"
        query = f"{conversation}&direction=HISTORY_DIRECTION_FORWARD&pageSize={page_size}"
        entries: list[Any] = []
        while True:
            page = self.call("GET", f"{self._path}/history?{query}&fromRevision={after}")
            entries += page["entries"]
            if not page["nextPageToken"]:
                return entries
            after = entries[-1]["revision"]

    def conversations(self) -> dict[str, Any]:
        """By peer or group, most recent first."""
        listed = self.call("GET", f"{self._path}/conversations")["conversations"]
        return {each.get("peerId") or each["groupId"]: each for each in listed}

    def unread(self) -> list[int]:
        return [int(each["unreadCount"]) for each in self.conversations().values()]

    def queue(self, device: str) -> list[Any]:
        """Reads a device's queue without acknowledging."""
        deliveries: list[Any] = []
        while True:
            query = f"maxMessages=100&afterSeq={deliveries[-1]['seq'] if deliveries else 0}"
            page = self.call("GET", f"{self._path}/devices/{device}/messages?{query}", device=device)
            deliveries += page["deliveries"]
            if not page["more"]:
                return deliveries

    @contextmanager
    def receiving(self) -> Iterator[Callable[[], Position]]:
        """Yields a function that waits for the next delivery on the phone's event stream."""
        own = Front(self._gateway.port, self._gateway.process)
        own.token = self._tokens["phone"]
        with own.events(f"{self._path}/devices/phone/messages") as events:
            yield lambda: positions([events.get(timeout=PATIENCE_S)[1]])[0]

    def upload(self, data: bytes) -> Any:
        """Returns the file's `MediaRef`."""
        answer = post(self._gateway, self.id, data, token=self._tokens["phone"], Content_Type="image/png")
        assert answer.status == 200, answer.body
        return answer.json["media"]["ref"]

    def download(self, media: Any) -> bytes | int:
        """Returns the content, or the HTTP status of the error."""
        owner_id, media_id = media["uri"].split("/")[-2:]
        answer = self.ask("GET", f"/v1/users/{owner_id}/media/{media_id}/content")
        return answer.body if answer.status == 200 else answer.status


def _destination(to: User | str) -> dict[str, str]:
    return {"userId": to.id} if isinstance(to, User) else {"groupId": to}
