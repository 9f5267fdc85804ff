"""What the devices of one node share."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from kvraft.node.serving import Serving
from kvraft.rpc.admission.gate import Gate
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.pacing import Wakeup


class DeviceHost(NamedTuple):
    """The parts of the client port that serve devices."""

    node: Serving
    headers: ResponseHeaders
    gate: Gate
    authority: Authority
    servicers: Mapping[str, object]
    """By service name, as in `kvraft.rpc.registry`."""
    readers: dict[tuple[str, str], dict[Wakeup, int]]
    """The SSE readers on all streams, by user and device ID: each one's wake-up event and gateway lease."""
