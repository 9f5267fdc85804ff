"""Who looks at the console: each with a client of their own, which shows their token and nothing else."""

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
"""After which one has to log in again, whatever one does."""
VISITORS_MAX = 1_000
LOOK_S = 1.0
"""Rates are measured over at least so long, but for the first ones."""
FIRST_LOOK_S = 0.25
STATUS_TIMEOUT_S = 1.0
"""A node that hangs must not hold up the page that shows it."""


class Visitor:
    """A logged-in user, or all anonymous ones."""

    def __init__(self, connect: Callable[[str], Client], endpoints: str, *, is_logged_in: bool) -> None:
        """`connect` returns a client with the visitor's credentials. Raises ValueError, TlsError."""
        self.client = connect(endpoints)
        self._connect = connect
        self._others: dict[str, Client] = {}
        """By the address of a node of another cell."""
        self.is_logged_in = is_logged_in
        self.since_s = self.seen_s = monotonic()
        self._look: tuple[float, Mapping[str, Status | KvraftError]] | None = None

    async def statuses(self) -> tuple[Mapping[str, Status | KvraftError], Mapping[str, Rates]]:
        """Returns what each endpoint says of itself, or why it says nothing, and how much it does."""
        now_s, now = monotonic(), await self._statuses()
        if self._look is None or now_s - self._look[0] > IDLE_S:
            self._look = now_s, now
            await asyncio.sleep(FIRST_LOOK_S)
            now_s, now = monotonic(), await self._statuses()
        then_s, before = self._look
        if now_s - then_s >= LOOK_S:
            self._look = now_s, now
        rates = {}
        for endpoint, status in now.items():
            old = before.get(endpoint)
            if isinstance(status, Status) and isinstance(old, Status):
                rates[endpoint] = Rates.between(old, status, now_s - then_s)
        return now, rates

    async def statuses_at(self, addresses: Sequence[str]) -> Mapping[str, Status | KvraftError]:
        """Queries nodes that are not among the console's endpoints."""
        for address in set(addresses) - self._others.keys():
            with suppress(ValueError):  # a token is not sent to another host in plaintext
                self._others[address] = self._connect(address)
        clients = [self._others[each] for each in addresses if each in self._others]
        answers = await asyncio.gather(
            *(each.with_timeout(STATUS_TIMEOUT_S).cluster.status_of_all() for each in clients)
        )
        return dict(ChainMap(*answers))

    async def close(self) -> None:
        for client in (self.client, *self._others.values()):
            await client.close()

    async def _statuses(self) -> Mapping[str, Status | KvraftError]:
        return await self.client.with_timeout(STATUS_TIMEOUT_S).cluster.status_of_all(with_load=True)


class Visitors:
    """Everybody who is logged in, by their cookie. Nothing of it outlives the process."""

    def __init__(self, endpoints: str, tls: TlsFiles | None, timeout_s: float) -> None:
        """Raises ValueError, TlsError."""
        self._endpoints, self._tls, self._timeout_s = endpoints, tls, timeout_s
        self._anybody = Visitor(partial(self._connect, ANONYMOUS), endpoints, is_logged_in=False)
        self._visitors: dict[str, Visitor] = {}

    def _connect(self, token: str, endpoints: str) -> Client:
        return Client(endpoints, tls=self._tls, token=token, timeout_s=self._timeout_s)

    def find(self, cookie: str, *, is_active: bool) -> Visitor:
        """Returns who has this cookie. `is_active`: it is they who ask, and not a page that is left open."""
        visitor = self._visitors.get(cookie)
        now_s = monotonic()
        if visitor is None or now_s - visitor.seen_s > IDLE_S or now_s - visitor.since_s > LOGIN_S:
            return self._anybody
        if is_active:
            visitor.seen_s = now_s
        return visitor

    async def log_in(self, token: str) -> str:
        """Returns a new cookie for whoever shows a token. Raises ValueError, KvraftError."""
        visitor = Visitor(partial(self._connect, token), self._endpoints, is_logged_in=True)
        try:
            await visitor.client.auth.who_am_i()
        except KvraftError:
            await visitor.close()
            raise
        for cookie in list(self._visitors):
            if self.find(cookie, is_active=False) is self._anybody or len(self._visitors) >= VISITORS_MAX:
                await self.log_out(cookie)
        cookie = secrets.token_urlsafe()
        self._visitors[cookie] = visitor
        return cookie

    async def log_out(self, cookie: str) -> None:
        """Forgets a visitor and their token."""
        visitor = self._visitors.pop(cookie, None)
        if visitor is not None:
            await asyncio.shield(visitor.close())  # whoever asks may go meanwhile, which cancels this

    async def close(self) -> None:
        """Ends all connections."""
        for cookie in list(self._visitors):
            await self.log_out(cookie)
        await self._anybody.close()
