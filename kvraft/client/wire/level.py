"""Keeps a request from the nodes of release 0.9.0, if they would ignore one of its fields."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from google.protobuf.message import Message

from kvraft.api.key_requests import LEVEL, needs_level
from kvraft.api.reasons import Reason
from kvraft.client.errors import FailedPrecondition, PermissionDenied, Unavailable
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.v1 import admin_pb2, cluster_pb2

_STATUS = Method("/kvraft.v1.ClusterService/Status", cluster_pb2.StatusResponse.FromString)
_QUOTAS = Method("/kvraft.v1.AdminService/GetQuotas", admin_pb2.GetQuotasResponse.FromString)
_POLL_S = 0.05
_UNKNOWN_LEVEL = 1
"""What a new node reports until it has learned the cluster's level."""


class LevelCheck:
    """Whether a client's cluster has reached `LEVEL`. No older node can run in it from then on."""

    __slots__ = ("_is_reached",)

    def __init__(self) -> None:
        self._is_reached = False

    async def admit(self, failover: Failover, request: Message) -> None:
        """Returns if a request may be sent. The first one that needs the level asks a node for it. Raises
        KvraftError."""
        if self._is_reached or not needs_level(request):
            return
        status = await _status_with_level(failover)
        if status.feature_level < LEVEL <= status.feature_level_max:
            # A lagging node reports too low a level. This read waits until it has caught up.
            with suppress(FailedPrecondition, PermissionDenied):
                await failover.call(_QUOTAS, admin_pb2.GetQuotasRequest())
            status = await _status_with_level(failover)
        if status.feature_level < LEVEL:
            raise too_low("the request")
        self._is_reached = True


async def _status_with_level(failover: Failover) -> cluster_pb2.StatusResponse:
    """Returns a node's status once it has learned the cluster's level. Raises KvraftError."""
    clock = asyncio.get_running_loop().time
    ends_at_s, request = clock() + failover.timeout_s, cluster_pb2.StatusRequest()
    while (status := await failover.call(_STATUS, request)).feature_level <= _UNKNOWN_LEVEL:
        if clock() >= ends_at_s:
            raise Unavailable("the cluster has not elected its first leader", reason=Reason.NO_LEADER.name)
        await asyncio.sleep(_POLL_S)
    return status


def too_low(subject: str) -> FailedPrecondition:
    """Returns the error for something that needs `LEVEL`."""
    message = f"{subject} needs feature level {LEVEL}; {Reason.FEATURE_LEVEL.advice} [FEATURE_LEVEL]."
    return FailedPrecondition(message, reason=Reason.FEATURE_LEVEL.name)
