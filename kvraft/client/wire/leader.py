"""Tracks the leader. Any node forwards calls to it, but that costs a hop, and some calls need the leader
itself.

Hints in responses suffice to avoid the hop (`heard`); for the latter, the endpoints are queried (`find`). The
followers may reach a leader that this client cannot. One of them then relays, until the leader responds.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import NamedTuple

import grpc.aio
from google.protobuf.message import Message

from kvraft.api.authorization import FIND_LEADER
from kvraft.client.errors import (
    KvraftError,
    PermissionDenied,
    ResourceExhausted,
    Unauthenticated,
    Unavailable,
)
from kvraft.client.wire import stalls
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.background import BackgroundTask
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import cluster_pb2, common_pb2

_STATUS = Method("/kvraft.v1.ClusterService/Status", cluster_pb2.StatusResponse.FromString, FIND_LEADER)
STATUS_S = 1.0
ELECTION_S = 2.0
"""How long a query waits at a node for the end of an election."""
RECHECK_S = 5.0
"""The interval between attempts to reach a leader that has failed."""


class _Report(NamedTuple):
    """The leader according to one node."""

    term: int
    address: str
    """Empty if the node hides it from the caller."""
    source: Endpoint


class LeaderTracker:
    """Finds the leader among the endpoints of a failover, with its token, and remembers it until `leave` or
    a hint of a later term. Concurrent callers share one search. Clients and gateways both use it."""

    __slots__ = (
        "_failover",
        "_follower",
        "_found",
        "_hint",
        "_hint_due_s",
        "_lookup",
        "_search",
        "_search_due_s",
        "_term",
        "_unlisted",
        "_verifies",
    )

    def __init__(self, failover: Failover, *, verifies: bool = False) -> None:
        """`verifies`: whether a leader that is not among the endpoints must respond before it is used.
        Otherwise that applies only after a failure."""
        self._verifies = verifies
        self._hint_due_s = math.inf
        """When an unchanged hint is resolved again."""
        self._search_due_s = 0.0
        """When the leader is sought again, while a follower relays."""
        self._failover = failover
        self._found: Endpoint | None = None
        self._term = 0
        """The term of the leader that was found."""
        self._unlisted: dict[tuple[str, bool], Endpoint] = {}
        """Leaders that are not among the configured endpoints, and relays."""
        self._hint = (0, 0)
        """The term and leader ID of the latest hint."""
        self._follower: Endpoint | None = None
        """The one that gave the hint."""
        self._search: asyncio.Future[Endpoint] | None = None
        """Shared by concurrent callers."""
        self._lookup = BackgroundTask("kvraft-find-leader", self._resolve_hint, self._ended)

    async def close(self) -> None:
        """Stops querying, and disconnects from discovered endpoints."""
        self._lookup.cancel()
        if self._search is not None:
            self._search.cancel()
        for endpoint in self._unlisted.values():
            await endpoint.close()

    # --- for calls that any node serves ---------------------------------------------------------

    def heard(self, header: common_pb2.ResponseHeader, endpoint: Endpoint) -> None:
        """Takes the hint in a response from `endpoint`. If it names a new leader, that endpoint is asked
        once for the leader's address."""
        named = (header.term, header.leader_id)
        is_known = named == self._hint and _now_s() < self._hint_due_s
        if is_known or not header.leader_id or self._lookup.is_running:
            return
        self._hint, self._hint_due_s = named, math.inf
        if header.leader_id == header.member_id:
            self._found, self._term = endpoint, header.term
        elif self._found is None or self._found.is_relay or header.term > self._term:
            self._follower = endpoint
            if header.term > self._term:
                self._found = None
            if len(self._failover.addresses) > 1:
                self._lookup.want()

    @property
    def is_elsewhere(self) -> bool:
        """Whether the leader is another of the endpoints than the one in use."""
        found = self._found
        return (
            found is not None
            and (found.address, found.is_relay) not in self._unlisted
            and not self._failover.uses(found)
        )

    def move(self) -> bool:
        """Makes the leader the current endpoint. Returns whether that changed it."""
        if self._found is None or not self.is_elsewhere:
            return False
        self._failover.use(self._found)
        return True

    async def _resolve_hint(self) -> None:
        assert self._follower is not None
        status = await _status(self._follower)
        if status is not None:
            term, address, _ = _leader_of(status, self._follower)
            for endpoint in self._failover.endpoints:
                if endpoint.address != address:
                    continue
                if await _status(endpoint) is None:
                    self._hint_due_s = _now_s() + RECHECK_S
                else:
                    self._found, self._term = endpoint, term

    def _ended(self, failure: BaseException | None) -> None:
        """After an interruption, the next hint starts another query."""
        if failure is not None:
            self._hint = (0, 0)

    # --- for calls that need the leader ---------------------------------------------------------

    async def call(self, method: Method[ResponseT], request: Message) -> ResponseT:
        """Sends an idempotent request to the leader, until it is answered. Raises KvraftError."""
        router = self._failover.router
        route = None if router is None else router.route_of(method, request)
        return await Attempts(self if route is None else route.leader, self._failover.pacing).call(
            method, request
        )

    async def find(self) -> Endpoint:
        """Returns the endpoint of the leader, or of a follower that relays to it. Raises Unavailable if no
        endpoint knows it, or the error with which the endpoints reject the caller (`is_rejection`)."""
        while self._found is None:
            search = self._start_search()
            await asyncio.wait((search,))  # the search is shared: cancellation passes in neither direction
            if not search.cancelled():
                self._found = search.result()
        self.is_direct()
        return self._found

    def is_direct(self) -> bool:
        """Returns whether the leader itself has been reached. If not, it is sought again when that is due."""
        if self._found is not None and not self._found.is_relay:
            return True
        if _now_s() >= self._search_due_s:
            self._start_search()
        return False

    def is_outdated(self) -> bool:
        """Returns whether the endpoints have been replaced since the last `find`."""
        return False

    def on_stall(self, endpoint: Endpoint, interrupt: Callable[[], object]) -> AbstractContextManager[None]:
        """Calls `interrupt` if the node that `find` has returned stalls."""
        return stalls.on_stall(endpoint, self._failover.endpoints, interrupt)

    def _start_search(self) -> asyncio.Future[Endpoint]:
        self._failover.check_open()
        if self._search is None:
            self._search = asyncio.ensure_future(self._discover())
            self._search.add_done_callback(self._searched)
        return self._search

    def _searched(self, search: asyncio.Future[Endpoint]) -> None:
        self._search, self._search_due_s = None, _now_s() + RECHECK_S
        if not search.cancelled() and search.exception() is None:
            self._found = search.result()

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed or is no longer the leader."""
        if self._found is endpoint:
            self._found, self._verifies, self._hint_due_s = None, True, _now_s() + RECHECK_S

    async def _discover(self) -> Endpoint:
        """Returns the first endpoint that leads, or else the leader's advertised address, or else a relay."""
        asked = [asyncio.create_task(self._query(endpoint)) for endpoint in self._failover.endpoints]
        reports: list[_Report] = []
        rejection: KvraftError | None = None
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as patience:
                    for answered in asyncio.as_completed(asked):
                        report = await answered
                        if isinstance(report, KvraftError) and is_rejection(report):
                            rejection = report  # not final: a lagging node may not know a new token or issuer
                        if not isinstance(report, _Report):
                            continue
                        if report.address == report.source.address:
                            self._term = report.term
                            return report.source
                        if not reports and report.address in self._failover.addresses:
                            patience.reschedule(_now_s() + STATUS_S)
                        reports.append(report)
        finally:
            for task in asked:
                task.cancel()
            await asyncio.wait(asked)
        if not reports:
            raise rejection or Unavailable(
                "no endpoint reports a leader [NO_LEADER]. Check with `kvctl status` that a majority of "
                "the nodes is up.",
                reason="NO_LEADER",
            )
        self._failover.rng.shuffle(reports)  # spreads the load, and gets past a follower that cannot relay
        self._term, address, follower = max(reports, key=lambda each: (each.term, each.address))
        if not address:
            raise rejection or Unavailable(
                "the leader is not among the reachable endpoints, and its address is not disclosed "
                "[NOT_LEADER]. List every node as an endpoint, or connect through a gateway.",
                reason="NOT_LEADER",
            )
        if address not in self._failover.addresses:
            leader = self._endpoint_at(address, is_relay=False)
            if not self._verifies or await _status(leader) is not None:
                return leader
        return self._endpoint_at(follower.address, is_relay=True)

    def _endpoint_at(self, address: str, *, is_relay: bool) -> Endpoint:
        if (address, is_relay) not in self._unlisted:
            self._unlisted[address, is_relay] = Endpoint(address, self._failover.links, is_relay=is_relay)
        return self._unlisted[address, is_relay]

    async def _query(self, endpoint: Endpoint) -> _Report | KvraftError | None:
        """Returns the leader according to one endpoint, or that endpoint's error."""
        # A node holds a linearizable read until a leader is elected; Status alone would name the dead leader
        # during an election.
        if (error := await stalls.probe(endpoint, min(ELECTION_S, self._failover.timeout_s))) is not None:
            return error
        try:
            status = await endpoint.unary(_STATUS, cluster_pb2.StatusRequest(), STATUS_S)
        except grpc.aio.AioRpcError as failure:
            error = error_of_attempt(failure, _STATUS, endpoint.address)
            # Only a gateway's policy forbids Status, and a gateway routes to the leader itself.
            return (
                _Report(self._term, endpoint.address, endpoint)
                if isinstance(error, PermissionDenied)
                else error
            )
        return _leader_of(status, endpoint) if status.header.leader_id else None


def is_rejection(error: KvraftError) -> bool:
    """Returns whether a lookup failed because the caller was refused, and not for lack of a leader."""
    is_unverified = error.reason in ("JWKS_UNAVAILABLE", "AUTH_DISABLED")
    return is_unverified or isinstance(error, Unauthenticated | ResourceExhausted)


async def _status(endpoint: Endpoint) -> cluster_pb2.StatusResponse | None:
    """Returns the node's status, if it responds and knows a leader."""
    try:
        status = await endpoint.unary(_STATUS, cluster_pb2.StatusRequest(), STATUS_S)
    except grpc.aio.AioRpcError:
        return None
    return status if status.header.leader_id else None


def _leader_of(status: cluster_pb2.StatusResponse, endpoint: Endpoint) -> _Report:
    leader_id, address = status.header.leader_id, endpoint.address
    if leader_id != status.header.member_id:
        address = next((member.client_address for member in status.members if member.id == leader_id), "")
    return _Report(status.header.term, address, endpoint)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
