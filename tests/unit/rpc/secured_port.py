"""An in-process client port with auth configured, over a node that can lag behind the log."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from hashlib import sha256
from typing import Any

import grpc.aio
from google.protobuf import message_factory
from google.protobuf.message import Message
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.internal.v1 import command_pb2
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION
from kvraft.machine.results import Answer, Failed
from kvraft.node.connection_limits import CALLER
from kvraft.rpc.registry import client_services
from tests.support.fakes.client_port import client_port
from tests.support.fakes.servers import new_server
from tests.unit.rpc.auth.test_end_users import AUDIENCE, ISSUER, NOW_S, PUBLIC
from tests.unit.rpc.fake_node import FakeNode

ISSUER_SETTINGS = {"name": ISSUER, "audience": AUDIENCE, "jwks": json.dumps({"keys": [PUBLIC]})}
_METHODS = {method.input_type: method for service in client_services() for method in service.methods}


class LaggingNode(FakeNode):
    """Applies `backlog` only when a write or a linearizable read forces it to catch up."""

    def __init__(self) -> None:
        super().__init__()
        self.backlog: list[dict[str, Any]] = []

    def do(self, **user_data: Any) -> None:
        command = command_pb2.Command(user_data=user_data).SerializeToString()
        batch = command_pb2.CommandBatch(
            version=BATCH_VERSION, time_ms=self.wall_ms, groups=[{"commands": [command]}]
        )
        result = self.apply(batch)[0].answers[0].result
        assert not isinstance(result, Failed), result

    async def fresh(self) -> None:
        while self.backlog:
            self.do(**self.backlog.pop(0))
        await super().fresh()

    async def write(self, command: bytes, **options: Any) -> Answer:
        caller = CALLER.get()
        signature = command_pb2.Command(principal=caller.name, rights_revision=caller.rights_revision)
        await self.fresh()
        return await super().write(command + signature.SerializeToString(), **options)


class SecuredPort:
    """Has the user `ann`, and for three built-in roles a principal whose token is the role's name."""

    def __init__(self, server: grpc.aio.Server) -> None:
        self.node = node = LaggingNode()
        node.wall_ms, node.told.feature_level = NOW_S * 1_000 + 990, features.LATEST
        node.lead()
        for name in ("admin", "service", "viewer"):
            node.do(update_principal={"principal": {"name": name, "roles": [name]}})
            digest, expiry = sha256(name.encode()).digest(), {"seconds": NOW_S + 3_600}
            node.do(create_token={"principal": name, "sha256": digest, "expire_time": expiry})
        for device_id in ("phone", "laptop"):
            node.do(register_device={"user_id": "ann", "device_id": device_id})
        node.do(update_issuer={"issuer": ISSUER_SETTINGS, "clear_rate_limit": True})
        node.do(enable_auth={})
        self.port = client_port(server, node)
        self.calls = self.port.gate.calls
        self.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        self.channel = grpc.aio.insecure_channel(self.address)

    def look(self) -> None:
        self.port.authority.poll(self.calls.streams)

    async def open(self, token: str, request: Message, *metadata: tuple[str, str]) -> Any:
        """Starts the RPC that takes this request, and returns the call as a stream."""
        method = _METHODS[request.DESCRIPTOR]
        route = (
            f"/{method.containing_service.full_name}/{method.name}",
            type(request).SerializeToString,
            message_factory.GetMessageClass(method.output_type).FromString,
        )
        headers = (("authorization", token or "anonymous"), *metadata)
        if not method.client_streaming:
            return self.channel.unary_stream(*route)(request, metadata=headers)
        call = self.channel.stream_stream(*route)(metadata=headers)
        with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):  # refused already; a read tells why
            await call.write(request)
        return call

    async def ask(self, token: str, request: Message, *metadata: tuple[str, str]) -> Any:
        return await outcome(await self.open(token, request, *metadata))


async def outcome(call: Any) -> Any:
    """Returns the next response, or the ErrorInfo that ended the call with its text under `message`."""
    try:
        return await call.read()
    except grpc.aio.AioRpcError as error:
        info = error_details_pb2.ErrorInfo()
        rpc_status.from_call(error).details[0].Unpack(info)
        info.metadata["message"] = error.details()
        return info


async def until(holds: Callable[[], object]) -> None:
    while True:
        await asyncio.sleep(0.001)
        if holds():
            return


@asynccontextmanager
async def secured_port(transport: str | None = None) -> AsyncIterator[SecuredPort]:
    server = new_server(transport)
    secured = SecuredPort(server)
    await server.start()
    try:
        async with secured.channel, asyncio.timeout(30):
            yield secured
    finally:
        await server.stop(None)
