"""Refresh of issuers' keys from their JWKS URLs.

The leader polls, and any node downloads when it sees an unknown `kid`. Changed keys are written through the
log, so all nodes agree on them and keep them while the identity provider is unreachable.
"""

from __future__ import annotations

import asyncio
import math
import time
from contextvars import Context
from dataclasses import dataclass

import structlog

from kvraft.api.errors import RequestError
from kvraft.internal.v1 import command_pb2
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.node.serving import Serving
from kvraft.v1 import auth_pb2

POLL_S = 300.0
RETRY_S = 10.0
"""After a failed download, and between two downloads that tokens trigger."""
WAIT_S = 2.0
"""How long a call with an unknown `kid` waits for a download."""

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _Source:
    issuer: auth_pb2.Issuer
    next_poll_s: float = -math.inf
    next_demand_s: float = -math.inf
    task: asyncio.Task[None] | None = None


class JwksRefresher:
    """Runs at most one download per issuer at a time."""

    def __init__(self, node: Serving) -> None:
        self._node = node
        self._sources: dict[str, _Source] = {}

    def configure(self) -> None:
        """Reloads the issuers."""
        previous, self._sources = self._sources, {}
        for issuer in rbac.rows(self._node.state, keys.ISSUERS, auth_pb2.Issuer):
            if issuer.jwks_url:
                source = previous.get(issuer.name)
                if source is None or source.issuer.jwks_url != issuer.jwks_url:
                    source = _Source(issuer)
                source.issuer = issuer
                self._sources[issuer.name] = source

    def poll(self) -> None:
        """Starts the downloads that are due, if this node is the leader."""
        for source in self._sources.values():
            if self._node.knows_all_committed and time.monotonic() >= source.next_poll_s:
                self._start(source)

    async def demand(self, issuer: str) -> None:
        """Downloads an issuer's keys unless a token triggered that recently."""
        source = self._sources.get(issuer)
        if source is None:
            return
        if source.task is None and time.monotonic() >= source.next_demand_s:
            source.next_demand_s = time.monotonic() + RETRY_S
            self._start(source)
        if source.task is not None:
            await asyncio.wait([source.task], timeout=WAIT_S)

    def _start(self, source: _Source) -> None:
        if source.task is None:
            # An empty context: the node makes this write, not the caller who triggered it.
            source.task = asyncio.create_task(self._refresh(source), context=Context())

    async def _refresh(self, source: _Source) -> None:
        from kvraft.rpc.jwks_download import download  # imports the cryptography libraries

        issuer, delay_s = source.issuer, RETRY_S
        try:
            jwks = await asyncio.to_thread(download, issuer.jwks_url)
            if jwks != issuer.jwks:
                # `expected` keeps this from undoing a concurrent change or deletion of the issuer.
                update = auth_pb2.UpdateIssuerRequest(issuer=issuer, expected=issuer)
                update.issuer.jwks = jwks
                command = command_pb2.Command(user_data={"update_issuer": update})
                await self._node.write(command.SerializeToString(), grows_state=False)
                _log.info("JWKS updated", issuer=issuer.name)
            delay_s = POLL_S
        except (OSError, ValueError, RequestError) as error:
            if source.issuer == issuer:
                _log.warning("JWKS refresh failed", issuer=issuer.name, cause=str(error))
        finally:
            source.task, source.next_poll_s = None, time.monotonic() + delay_s
