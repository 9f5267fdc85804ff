"""Refresh of issuers' keys from their JWKS URLs.

The leader polls, and any node downloads when it sees an unknown `kid`. Changed keys are written through the
log, so all nodes agree on them and keep them while the identity provider is unreachable. If a published set
cannot be stored, the keys that it no longer lists are still removed.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from dataclasses import dataclass

import structlog

from kvraft.api.errors import RequestError
from kvraft.api.limits import ISSUERS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.rpc.auth import jwks, jwks_download
from kvraft.v1 import auth_pb2

POLL_S = 300.0
RETRY_S = 10.0
"""After a failed refresh, and between two downloads that tokens trigger."""
WAIT_S = 1.0
"""Calls with an unknown `kid` wait for a download until it is this old. Clients would take a longer wait for
a failure of the node."""

_log = structlog.get_logger(__name__)
_threads = ThreadPoolExecutor(ISSUERS_MAX, "kvraft-jwks")
"""Downloads that hang must not occupy the event loop's default executor."""


@dataclass(slots=True)
class _Source:
    issuer: auth_pb2.Issuer
    next_poll_s: float = -math.inf
    next_demand_s: float = -math.inf
    task: asyncio.Task[None] | None = None
    started_s: float = 0.0
    failure: str = ""
    """Why the last refresh failed."""
    is_conclusive: bool = False
    """Whether the last refresh has read the published set, so that repeating it would add no keys."""


class JwksRefresher:
    """Runs at most one download per issuer at a time."""

    def __init__(self, node: Serving) -> None:
        self._node = node
        self._sources: dict[str, _Source] = {}
        self._failures = Counter[str]()

    @property
    def failures(self) -> dict[str, int]:
        """The number of failed refreshes of each issuer that has a URL."""
        return {name: self._failures[name] for name in self._sources}

    @property
    def failing(self) -> dict[str, str]:
        """The issuers whose last refresh failed, with the cause."""
        return {name: source.failure for name, source in self._sources.items() if source.failure}

    def configure(self) -> None:
        """Reloads the issuers. A source keeps its schedule and failure unless its URL has changed."""
        previous, self._sources = self._sources, {}
        for issuer in rbac.rows(self._node.state, keys.ISSUERS, auth_pb2.Issuer):
            if issuer.jwks_url:
                source = previous.get(issuer.name)
                if source is None or source.issuer.jwks_url != issuer.jwks_url:
                    source = _Source(issuer)
                source.issuer = issuer
                self._sources[issuer.name] = source

    def poll(self) -> None:
        """Starts the downloads that are due: all on the leader, and on any node those that have failed."""
        for source in self._sources.values():
            if (self._node.knows_all_committed or source.failure) and time.monotonic() >= source.next_poll_s:
                self._start(source)

    async def demand(self, issuer: str) -> bool:
        """Downloads an issuer's keys unless a token triggered that recently. Returns whether a key that is
        still unknown is invalid: False if the download is slow or has failed."""
        source = self._sources.get(issuer)
        if source is None:
            return True
        if source.task is None and time.monotonic() >= source.next_demand_s:
            self._start(source, is_demanded=True)
        if source.task is not None:
            await asyncio.wait([source.task], timeout=max(0.0, source.started_s + WAIT_S - time.monotonic()))
        return source.task is None and source.is_conclusive

    def _start(self, source: _Source, *, is_demanded: bool = False) -> None:
        if source.task is None and levels.is_served(self._node.feature_level):
            source.started_s = time.monotonic()
            # An empty context: the node makes this write, not the caller who triggered it.
            source.task = asyncio.create_task(self._run(source, is_demanded), context=Context())

    async def _run(self, source: _Source, is_demanded: bool) -> None:
        """Runs one refresh, records its outcome, and schedules the next: soon after a failure."""
        name, delay_s = source.issuer.name, RETRY_S
        try:
            await self._refresh(source)
        except (OSError, ValueError, RequestError) as error:
            if isinstance(error, RequestError) and error.reason is Reason.ISSUER_NOT_FOUND:
                is_demanded = False  # another node or an administrator was first, so the next token may retry
            else:
                source.failure = str(error) or type(error).__name__
                self._failures[name] += 1
                _log.warning("JWKS refresh failed", issuer=name, cause=source.failure)
        else:
            source.failure, delay_s = "", POLL_S
        finally:
            source.task, source.next_poll_s = None, time.monotonic() + delay_s
            if is_demanded:
                source.next_demand_s = time.monotonic() + RETRY_S

    async def _refresh(self, source: _Source) -> None:
        """Downloads and stores an issuer's keys. If the new set cannot be stored, the keys that it no longer
        lists are still removed, because they may be compromised. Raises OSError, ValueError, RequestError."""
        issuer, source.is_conclusive = source.issuer, False
        loop = asyncio.get_running_loop()
        entries, published = await loop.run_in_executor(_threads, jwks_download.download, issuer.jwks_url)
        try:
            jwks.check(entries, published)
            await self._store(issuer, published)
        except (ValueError, RequestError) as error:
            if isinstance(error, RequestError) and error.reason is not Reason.TOO_MANY_RIGHTS:
                raise
            listed = set(map(jwks.identity, published))
            kept = [key for key in jwks.stored_keys(issuer.jwks) if jwks.identity(key) in listed]
            await self._store(issuer, kept)
            source.is_conclusive = True
            cause = error if isinstance(error, ValueError) else "exceeds the size limit for all issuers' keys"
            raise ValueError(f"the response {cause}") from None
        source.is_conclusive = True

    async def _store(self, issuer: auth_pb2.Issuer, new: Sequence[jwks.Jwk]) -> None:
        """Replaces the keys if they differ. Raises RequestError."""
        if set(map(jwks.identity, new)) == set(map(jwks.identity, jwks.stored_keys(issuer.jwks))):
            return
        # `expected` keeps this from undoing a concurrent change or deletion of the issuer.
        update = auth_pb2.UpdateIssuerRequest(issuer=issuer, expected=issuer)
        update.issuer.jwks = jwks.encode(new)
        command = command_pb2.Command(user_data={"update_issuer": update})
        await self._node.write(command.SerializeToString(), grows_state=False)
        _log.info("JWKS updated", issuer=issuer.name)
