"""The base class of a client's services."""

from __future__ import annotations

from kvraft.client.wire.failover import Failover
from kvraft.client.wire.pipeline import Pipeline


class Service:
    """Sends batched calls through the pipeline, and all others as separate RPCs with failover."""

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline
