"""The session under which a receiver attaches: the application's, or its own."""

from __future__ import annotations

import contextlib
from typing import Protocol

from kvraft.client.arguments import check_number
from kvraft.client.errors import Aborted, ClientClosed, KvraftError, LeaseLost, Unavailable
from kvraft.client.messaging.limits import EPOCH_MAX
from kvraft.client.users.session_results import Session
from kvraft.client.users.sessions import Gateway


class DeviceSession(Protocol):
    """The session under which a device is attached."""

    async def open(self) -> int:
        """Returns its epoch. Raises KvraftError."""
        ...

    def check(self) -> None:
        """Raises Unavailable (SESSION_EXPIRED) if it has ended, or may have, by the clock."""
        ...

    def failure(self, error: BaseException) -> BaseException:
        """Returns the receiver's exception for an error with which the node has closed it."""
        ...

    async def close(self) -> None:
        """Ends it, if it was opened here."""
        ...


class GivenSession:
    """A session that the application maintains."""

    __slots__ = ("_epoch",)

    def __init__(self, epoch: int) -> None:
        check_number("epoch", epoch, 0, EPOCH_MAX)
        self._epoch = epoch

    async def open(self) -> int:
        return self._epoch

    def check(self) -> None:
        """Only the node knows."""

    def failure(self, error: BaseException) -> BaseException:
        return error

    async def close(self) -> None:
        """Does nothing, because the session's owner closes it."""


class OwnSession:
    """A session with its own lease. Expiry means that no node was reachable for the TTL, and not that the
    device was refused: receiving again opens a new session."""

    __slots__ = ("_device", "_gateway", "_session")

    def __init__(self, gateway: Gateway, user_id: str, device_id: str) -> None:
        self._gateway = gateway
        self._device = user_id, device_id
        self._session: Session | None = None

    async def open(self) -> int:
        await self._gateway.begin()
        try:
            self._session = await self._gateway.open(*self._device)
        except BaseException:
            await self._gateway.end()
            raise
        return self._session.epoch

    def check(self) -> None:
        try:
            self._gateway.check()
        except LeaseLost as lost:
            raise _expired(lost) from lost

    def failure(self, error: BaseException) -> BaseException:
        if not isinstance(error, Aborted):
            return error
        # To a device that attaches again after its session has expired a node says the same as if another one
        # had taken its place.
        has_expired = error.reason == "SESSION_EXPIRED" or self._gateway.lost.is_set()
        return _expired(error) if has_expired else error

    async def close(self) -> None:
        if self._session is not None:
            with contextlib.suppress(KvraftError, ClientClosed):
                await self._gateway.close(self._session)
        await self._gateway.end()


def _expired(why: KvraftError) -> Unavailable:
    return Unavailable(
        f"{why} The receiver's session was not renewed in time and may have expired: "
        "call `receive` again [SESSION_EXPIRED].",
        reason="SESSION_EXPIRED",
    )
