"""A device's connection to a node, over the stream that a gateway uses."""

from __future__ import annotations

import itertools
from typing import Any

from google.protobuf.message import Message

from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.v1.gateway_pb2 import MultiplexRequest, MultiplexResponse
from kvraft.wire.status import from_status


class Connection:
    """The only device of a `Multiplex` stream. It ignores its deliveries."""

    def __init__(self, stream: Any) -> None:
        self.stream = stream
        self.refusal = ""
        """The reason for which the hello was refused, if it was."""
        self._call_ids = itertools.count(1)

    async def open(self, hello: dict[str, Any]) -> None:
        opening = {"handle": 1, "open": {"hello": hello, "may_register": True}}
        await self.stream.write(MultiplexRequest(gateway_key=bytes(32), commands=[opening]))
        event = await self._next("opened", "closed_status")
        if event.HasField("closed_status"):
            self.refusal = from_status(event.closed_status).reason.name

    async def call(self, method: str, request: Message) -> bytes:
        """Returns the encoded response of a call that must succeed."""
        call = {"id": next(self._call_ids), "method": method, "request": request.SerializeToString()}
        await self.stream.write(MultiplexRequest(commands=[{"handle": 1, "call": call}]))
        event = await self._next("responded_id", "failed", "closed_status")
        assert event.responded_id == call["id"], event
        (result,) = ConnectDeviceResponse.FromString(event.frame).results
        return result.response

    async def close(self) -> None:
        await self.stream.write(MultiplexRequest(commands=[{"handle": 1, "close": {}}]))

    async def _next(self, *kinds: str) -> MultiplexResponse.Event:
        """Skips the events of other kinds."""
        while True:
            for event in (await self.stream.read()).events:
                if event.WhichOneof("kind") in kinds:
                    return event
