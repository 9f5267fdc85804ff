"""The client for code without an event loop."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from kvraft.client.client import Client
from kvraft.client.errors import ClientClosed
from kvraft.client.sync.blocking import LoopThread
from kvraft.client.sync.services import SyncServices
from kvraft.tls.files import TlsFiles


class SyncClient(SyncServices):
    """A thread-safe blocking client for one cluster. It takes the same arguments as `Client`."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        tls: TlsFiles | None = None,
        token: str | Path | None = None,
        timeout_s: float = 5.0,
        register: bool = True,
        zone: str = "",
        idempotency_keys: bool = False,
        direct_routing: bool = True,
        via: str = "",
    ) -> None:
        client = Client(
            endpoints,
            tls=tls,
            token=token,
            timeout_s=timeout_s,
            register=register,
            zone=zone,
            idempotency_keys=idempotency_keys,
            direct_routing=direct_routing,
            via=via,
        )
        super().__init__(client, LoopThread())

    def with_timeout(self, timeout_s: float) -> Self:
        """Returns a view of this client with a different timeout. See `Client.with_timeout`."""
        other = object.__new__(type(self))
        other._service = self._service.with_timeout(timeout_s)
        other._thread = self._thread
        return other

    def close(self) -> None:
        """Releases held resources, disconnects and stops the client's thread. Idempotent. In-flight calls
        raise ClientClosed, or OutcomeUnknown for writes that were already sent."""
        if self._thread.alive:
            self._thread.is_closing = True
            with contextlib.suppress(ClientClosed):  # another thread closes it too
                self._thread.run(self._service.close)
                self._thread.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
