"""Login sessions. Each has its own client, which authenticates with that user's token."""

from __future__ import annotations

import asyncio
import secrets
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic

from kvraft.api.authorization import ANONYMOUS
from kvraft.client import Client, KvraftError, Rates, Status, TlsFiles

IDLE_S = 30 * 60.0
LOGIN_S = 8 * 3_600.0
"""The maximum lifetime of a session, regardless of activity."""
SESSIONS_MAX = 1_000
RATE_INTERVAL_S = 1.0
"""The minimum age at which the baseline sample for rates is replaced."""
FIRST_RATE_INTERVAL_S = 0.25
STATUS_TIMEOUT_S = 1.0
"""A node that hangs must not hold up the page that shows it."""


class EndUserError(ValueError):
    """A login with an end user's token, which no page can use."""


class Session:
    """A logged-in user, or all anonymous ones."""

    def __init__(self, connect: Callable[[str], Client], endpoints: str, *, is_logged_in: bool) -> None:
        """`connect` returns a client with the session's credentials. Raises ValueError, TlsError."""
        self.client = connect(endpoints)
        self._connect = connect
        self._others: dict[str, Client] = {}
        """Clients for the nodes of other cells, by endpoints."""
        self.is_logged_in = is_logged_in
        self.login_s = self.active_s = monotonic()
        self._sample: tuple[float, Mapping[str, Status | KvraftError]] | None = None

    async def statuses(self) -> tuple[Mapping[str, Status | KvraftError], Mapping[str, Rates]]:
        """Returns each endpoint's status or error, and its rates since the baseline sample."""
        now_s, now = monotonic(), await self._statuses()
        if self._sample is None or now_s - self._sample[0] > IDLE_S:
            self._sample = now_s, now
            await asyncio.sleep(FIRST_RATE_INTERVAL_S)
            now_s, now = monotonic(), await self._statuses()
        then_s, before = self._sample
        if now_s - then_s >= RATE_INTERVAL_S:
            self._sample = now_s, now
        rates = {}
        for endpoint, status in now.items():
            old = before.get(endpoint)
            if isinstance(status, Status) and isinstance(old, Status):
                rates[endpoint] = Rates.between(old, status, now_s - then_s)
        return now, rates

    def client_at(self, endpoints: str) -> Client:
        """Returns a client for nodes that are not among the console's endpoints. Raises ValueError, because
        a token is not sent to another host in plaintext."""
        if endpoints not in self._others:
            self._others[endpoints] = self._connect(endpoints)
        return self._others[endpoints]

    async def cell_clients(self) -> dict[int, Client]:
        """Returns a client for each cell, or this session's own if the cluster is not sharded. Raises
        KvraftError, ValueError."""
        shard_map = await self.client.cells.shard_map(linearizable=False)
        if not shard_map.is_sharded:
            return {0: self.client}
        return {cell.cell_id: self.client_at(",".join(cell.endpoints)) for cell in shard_map.live_cells}

    async def statuses_at(self, addresses: Sequence[str]) -> Mapping[str, Status | KvraftError]:
        """Queries nodes that are not among the console's endpoints."""
        clients = []
        for address in addresses:
            with suppress(ValueError):
                clients.append(self.client_at(address))
        responses = await asyncio.gather(
            *(client.with_timeout(STATUS_TIMEOUT_S).cluster.status_of_all() for client in clients)
        )
        return dict(ChainMap(*responses))

    async def close(self) -> None:
        for client in (self.client, *self._others.values()):
            await client.close()

    async def _statuses(self) -> Mapping[str, Status | KvraftError]:
        return await self.client.with_timeout(STATUS_TIMEOUT_S).cluster.status_of_all(with_load=True)


class Sessions:
    """The sessions by cookie, in memory only. There are at most `SESSIONS_MAX`; a login evicts the oldest."""

    def __init__(self, endpoints: str, tls: TlsFiles | None, timeout_s: float) -> None:
        """Raises ValueError, TlsError."""
        self._endpoints, self._tls, self._timeout_s = endpoints, tls, timeout_s
        self._anonymous = Session(partial(self._connect, ANONYMOUS), endpoints, is_logged_in=False)
        self._sessions: dict[str, Session] = {}

    def _connect(self, token: str, endpoints: str) -> Client:
        return Client(endpoints, tls=self._tls, token=token, timeout_s=self._timeout_s)

    def find(self, cookie: str, *, is_active: bool) -> Session:
        """Returns the cookie's session, or the anonymous one if it is unknown or has expired. `is_active` is
        false for an automatic refresh, so that an unattended page does not keep its session alive."""
        session = self._sessions.get(cookie)
        now_s = monotonic()
        if session is None or now_s - session.active_s > IDLE_S or now_s - session.login_s > LOGIN_S:
            return self._anonymous
        if is_active:
            session.active_s = now_s
        return session

    async def log_in(self, token: str) -> str:
        """Verifies a token, and returns the cookie of a new session. Raises ValueError, KvraftError."""
        session = Session(partial(self._connect, token), self._endpoints, is_logged_in=True)
        try:
            if (await session.client.auth.who_am_i()).user_id:
                raise EndUserError
        except (KvraftError, EndUserError):
            await session.close()
            raise
        for cookie in list(self._sessions):
            if self.find(cookie, is_active=False) is self._anonymous or len(self._sessions) >= SESSIONS_MAX:
                await self.log_out(cookie)
        cookie = secrets.token_urlsafe()
        self._sessions[cookie] = session
        return cookie

    async def log_out(self, cookie: str) -> None:
        """Ends a session, and discards its token."""
        session = self._sessions.pop(cookie, None)
        if session is not None:
            await asyncio.shield(session.close())  # a disconnecting browser cancels this call

    async def close(self) -> None:
        """Closes all sessions and their connections."""
        for cookie in list(self._sessions):
            await self.log_out(cookie)
        await self._anonymous.close()
