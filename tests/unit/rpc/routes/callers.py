"""One caller for each route that a unary request can take. Each returns the outcome in the form of a unary
call, and checks what its route promises about the envelope."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from itertools import count
from operator import attrgetter
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import grpc.aio
from google.protobuf import json_format
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from google.rpc import status_pb2

from kvraft.api.authorization import LEADER_PROBE_KEY
from kvraft.api.operations import carried, rpcs
from kvraft.client import Client, KvraftError
from kvraft.gateway.app import Gateway, application
from kvraft.gateway.commands import gateway as gateway_command
from kvraft.gateway.grpc_frames import framed
from kvraft.gateway.routes import routes as rest_routes
from kvraft.gateway.settings import GatewaySettings
from kvraft.node.cells import answers
from kvraft.v1 import kv_pb2, message_pb2, pipeline_pb2, pipeline_pb2_grpc, user_data_pb2
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from kvraft.wire.status import DETAILS_TRAILER, from_status
from tests.support.settings import from_flags
from tests.unit.gateway.test_overload import Exchange, body
from tests.unit.rpc.secured_port import SecuredPort

METHODS = {
    GetMessageClass(method.input_type): method
    for method in rpcs().values()
    if not (method.client_streaming or method.server_streaming)
}
"""The unary RPCs, by request type."""
_FIELDS = {request: (name,) for name, request in carried(pipeline_pb2.WriteCommand).items()} | {
    request: ("user_data", name) for name, request in carried(user_data_pb2.UserDataCommand).items()
}
PIPELINED = {request: fields for request, fields in _FIELDS.items() if request in METHODS}
"""The fields of `WriteCommand` and `WriteResult` that lead to each request and its response."""


class Failure(NamedTuple):
    reason: str
    applied: str
    message: str
    field: str
    metadata: dict[str, str]


Outcome = Message | Failure


def _of_status(encoded: bytes) -> Failure:
    error = from_status(encoded)
    return Failure(error.reason.name, error.applied, str(error), error.field or "", error.metadata)


def _path(request: Message) -> str:
    method = METHODS[type(request)]
    return f"/{method.containing_service.full_name}/{method.name}"


def _response_type(request: Message) -> type[Message]:
    return GetMessageClass(METHODS[type(request)].output_type)


def _is_ephemeral(request: Message) -> bool:
    return getattr(request, "ephemeral", False)


def _is_leader_probe(request: Message) -> bool:
    return request == kv_pb2.GetRequest(key=LEADER_PROBE_KEY)


def _has_request_id(request: Message) -> bool:
    return any(field.name == "request_id" for field, _ in request.ListFields())


def _command(request: Message) -> pipeline_pb2.WriteCommand:
    command = pipeline_pb2.WriteCommand()
    attrgetter(".".join(PIPELINED[type(request)]))(command).CopyFrom(request)
    return command


def _of_result(request: Message, result: pipeline_pb2.WriteResult, header: Any) -> Message:
    """Returns the response within the result of a command, with the header of a unary call."""
    response = attrgetter(".".join(PIPELINED[type(request)]))(result)
    if isinstance(request, message_pb2.SendMessageRequest):
        assert response.header == type(response.header)(revision=result.revision)
    else:
        assert not response.HasField("header")
    for name in ("cluster_id", "member_id", "leader_id", "term"):
        setattr(response.header, name, getattr(header, name))
    response.header.revision = result.revision
    return response


class Unary:
    """A call of its own. On nghttp2, a small one is served without a task."""

    rewords = False
    """Whether the route adds to the message of an error."""

    def __init__(self, port: SecuredPort, stack: AsyncExitStack) -> None:
        self.port, self.stack = port, stack

    async def connect(self, token: str) -> None:
        """Makes the writes that the route needs for itself."""

    def carries(self, request: Message) -> bool:
        return True

    async def call(self, request: Message, token: str) -> Outcome:
        call = self.port.channel.unary_unary(_path(request), None, _response_type(request).FromString)
        try:
            return await call(request.SerializeToString(), metadata=[("authorization", token)])
        except grpc.aio.AioRpcError as error:
            return _of_status(error.trailing_metadata()[DETAILS_TRAILER])


class OtherCell(Unary):
    """A call whose result is encoded and decoded as between two cells."""

    def __init__(self, port: SecuredPort, stack: AsyncExitStack) -> None:
        super().__init__(port, stack)
        apply = port.node.apply

        def apply_elsewhere(batch: Any) -> Any:
            groups = apply(batch)
            for answer in (answer for group in groups for answer in group.answers):
                answer.result = answers.decode(answers.encode(answer)).result
            return groups

        port.node.apply = apply_elsewhere


class BatchCall(Unary):
    async def call(self, request: Message, token: str) -> Outcome:
        stub = pipeline_pb2_grpc.PipelineServiceStub(self.port.channel)
        batch = pipeline_pb2.BatchCallRequest()
        batch.calls.add(method=_path(request), request=request.SerializeToString())
        responses = stub.BatchCall(batch, metadata=[("authorization", token)])
        (answer,) = [answer async for response in responses for answer in response.answers]
        if answer.HasField("status"):
            return _of_status(answer.status)
        return _response_type(request).FromString(answer.response)


class BatchSend(Unary):
    def carries(self, request: Message) -> bool:
        is_send = isinstance(request, message_pb2.SendMessageRequest)
        return is_send and not (request.ephemeral or _has_request_id(request))

    async def call(self, request: Message, token: str) -> Outcome:
        batch = await super().call(message_pb2.BatchSendMessagesRequest(requests=[request]), token)
        (result,) = batch.results
        if result.HasField("error"):
            error, metadata = result.error, dict(result.error.metadata)
            # A SendError has no member for the field, whose name begins the message.
            field = error.message.split()[0] if error.reason == "INVALID_ARGUMENT" else ""
            return Failure(error.reason, metadata.pop("applied", "no"), error.message, field, metadata)
        assert result.response.header == type(batch.header)(revision=batch.header.revision)
        result.response.header.CopyFrom(batch.header)
        return result.response


class Pipeline(Unary):
    def carries(self, request: Message) -> bool:
        is_get = isinstance(request, kv_pb2.GetRequest) and not _is_leader_probe(request)
        return is_get or (type(request) in PIPELINED and not _is_ephemeral(request))

    async def call(self, request: Message, token: str) -> Outcome:
        if isinstance(request, kv_pb2.GetRequest):
            reads = {"consistency": request.consistency, "min_revision": request.min_revision}
            reads |= {"owner": request.owner} if request.HasField("owner") else {}
            response = await self._exchange(token, reads={"keys": [request.key], **reads})
            if response.HasField("error"):
                response.error.message = response.error.message.replace("ReadBatch", "Get")
                if response.error.field == "reads.owner":
                    return self._failure(response.error, "reads.owner", "owner")
                return self._failure(response.error, "reads.keys[0]", "key")
            (value,) = response.values
            return kv_pb2.GetResponse(header=response.header, kv=value.kv if value.HasField("kv") else None)
        command, fields = _command(request), ".".join(PIPELINED[type(request)])
        attrgetter(fields)(command).ClearField("request_id")
        attrgetter(fields)(command).SetInParent()
        writes = {"commands": [command], "request_id": request.request_id, "allow_partial": True}
        response = await self._exchange(token, writes=writes)
        result = response.results[0] if response.results else response
        if result.HasField("error"):
            return self._failure(result.error, f"writes.commands[0].{fields}.", "")
        return _of_result(request, result, response.header)

    async def _exchange(self, token: str, **batch: Any) -> pipeline_pb2.PipelineResponse:
        stub = pipeline_pb2_grpc.PipelineServiceStub(self.port.channel)
        stream = stub.Pipeline([pipeline_pb2.PipelineRequest(**batch)], metadata=[("authorization", token)])
        (response,) = [each async for each in stream]
        return response

    @staticmethod
    def _failure(error: pipeline_pb2.PipelineError, path: str, unary_path: str) -> Failure:
        message, field = (text.replace(path, unary_path) for text in (error.message, error.field))
        applied = "unknown" if error.maybe_applied else "no"
        return Failure(error.reason, applied, message, field, dict(error.metadata))


class Library(Unary):
    """The Pipeline of the Python library, beneath the methods that convert its results."""

    rewords = True

    def __init__(self, port: SecuredPort, stack: AsyncExitStack) -> None:
        super().__init__(port, stack)
        self._clients: dict[str, Client] = {}

    async def connect(self, token: str) -> None:
        client = Client(self.port.address, token=token)
        self._clients[token] = await self.stack.enter_async_context(client)
        await self.call(kv_pb2.DeleteRequest(key=b"nothing"), token)

    def carries(self, request: Message) -> bool:
        return type(request) in PIPELINED and not (_is_ephemeral(request) or _has_request_id(request))

    async def call(self, request: Message, token: str) -> Outcome:
        pipeline = self._clients[token]._pipeline
        try:
            header, result = await pipeline.write(_command(request), METHODS[type(request)].name)
        except KvraftError as error:
            field = next((each.field for each in getattr(error, "violations", ())), "")
            lists = {f"{name}_devices": getattr(error, name, None) for name in ("missing", "extra")}
            metadata = {
                name: json.dumps([{"user_id": user, "device_id": id_} for user, id_ in devices]).replace(
                    " ", ""
                )
                for name, devices in lists.items()
                if devices is not None
            }
            return Failure(error.reason, error.applied, str(error), field, metadata)
        return _of_result(request, result, header)


class GatewayGrpc(Unary):
    """The gateway sends a service's writes and Gets through a Pipeline, and an end user's as they are."""

    rewords = True

    def __init__(self, port: SecuredPort, stack: AsyncExitStack) -> None:
        super().__init__(port, stack)
        settings = from_flags(GatewaySettings, gateway_command, f"--endpoints={port.address}")
        self.gateway = application(settings)
        stack.push_async_callback(self.gateway._backend.close)

    async def connect(self, token: str) -> None:
        await self.call(kv_pb2.DeleteRequest(key=b"nothing"), token)

    async def call(self, request: Message, token: str) -> Outcome:
        data = framed(request.SerializeToString())
        _, headers, content = await self._http(f"POST {_path(request)}", "application/grpc", data, token)
        if headers[b"grpc-status"] != b"0":
            return _of_status(base64.b64decode(headers[DETAILS_TRAILER.encode()] + b"=="))
        return _response_type(request).FromString(content[len(framed(b"")) :])

    async def _http(self, line: str, media_type: str, data: bytes, token: str) -> Any:
        headers = {"authorization": f"Bearer {token}", "content-type": media_type}
        return await Exchange(self.gateway, line, headers, body(data)).response()


class Connect(GatewayGrpc):
    async def call(self, request: Message, token: str) -> Outcome:
        data = json_format.MessageToJson(request).encode()
        status, _, content = await self._http(f"POST {_path(request)}", "application/json", data, token)
        if status == 200:
            return json_format.Parse(content, _response_type(request)())
        error = json.loads(content)
        details = [
            {"type_url": f"/{each['type']}", "value": base64.b64decode(each["value"] + "==")}
            for each in error["details"]
        ]
        return _of_status(status_pb2.Status(message=error["message"], details=details).SerializeToString())


class Rest(GatewayGrpc):
    ROUTES = {  # noqa: RUF012
        GetMessageClass(route.method.input_type): route for route in rest_routes() if not route.response_body
    }
    """Those that return the whole response."""

    def carries(self, request: Message) -> bool:
        route = self.ROUTES.get(type(request))
        return route is not None and all(attrgetter(name)(request) for name in route.variables)

    async def call(self, request: Message, token: str) -> Outcome:
        route, rest = self.ROUTES[type(request)], type(request).FromString(request.SerializeToString())
        path = route.template.replace("=**", "")
        for name in route.variables:
            value = attrgetter(name)(request)
            path = path.replace(f"{{{name}}}", quote(value if isinstance(value, bytes) else str(value)))
        data: Any = b""
        if route.body == "*":
            data, rest = request, type(request)()
        elif route.body:
            data = getattr(request, route.body)
            rest.ClearField(route.body)
        if isinstance(data, Message):
            data = json_format.MessageToJson(data).encode()
        query = urlencode([each for each in _parameters(rest) if each[0] not in route.variables])
        status, _, content = await self._http(f"{route.verb} {path}?{query}", "application/json", data, token)
        if status == 200:
            return json_format.Parse(content, _response_type(request)())
        problem = json.loads(content)
        field, metadata = next(iter(problem.get("violations", ())), ""), problem.get("metadata", {})
        return Failure(problem["reason"], problem["applied"], problem["detail"], field, metadata)


def _parameters(message: Message, prefix: str = "") -> list[tuple[str, Any]]:
    """Returns the fields of a message as the parameters of a query."""
    found = []
    for field, value in message.ListFields():
        for item in value if field.is_repeated else [value]:
            if hasattr(item, "ToJsonString"):
                found.append((prefix + field.name, item.ToJsonString()))
            elif isinstance(item, Message):
                found += _parameters(item, f"{prefix}{field.name}.")
            else:
                found.append((prefix + field.name, "true" if item is True else item))
    return found


class Device(GatewayGrpc):
    """The device protocol. The node serves writes without a task, and other calls through the gate."""

    def __init__(self, port: SecuredPort, stack: AsyncExitStack) -> None:
        super().__init__(port, stack)
        self._sockets: dict[str, _Socket] = {}
        self._ids = count(1)
        stack.push_async_callback(self.gateway.stop)

    async def connect(self, token: str) -> None:
        socket = self._sockets[token] = _Socket(self.gateway, token)
        hello = {"device_id": "console", "user_id": "operator" if token == "admin" else ""}
        async for frame in socket.exchange(hello=hello):
            if frame.HasField("ready"):
                return

    def carries(self, request: Message) -> bool:
        """A send without a sender gets the device's. The caller of a leader probe has no device."""
        is_anonymous = isinstance(request, message_pb2.SendMessageRequest) and not request.message.sender_id
        return not (is_anonymous or _is_leader_probe(request))

    async def call(self, request: Message, token: str) -> Outcome:
        method = METHODS[type(request)].name
        call = {"id": next(self._ids), "method": method, "request": request.SerializeToString()}
        async for frame in self._sockets[token].exchange(calls=[call]):
            for result in frame.results:
                if result.HasField("response"):
                    return _response_type(request).FromString(result.response)
                error = result.error
                return Failure(error.reason, error.applied, error.message, error.field, dict(error.metadata))
        raise AssertionError("the connection has ended")


class _Socket(Exchange):
    """A device's connection, as the gRPC stream ConnectDevice."""

    def __init__(self, gateway: Gateway, token: str) -> None:
        headers = {"authorization": f"Bearer {token}", "content-type": "application/grpc"}
        super().__init__(gateway, "POST /kvraft.v1.DeviceService/ConnectDevice", headers)
        self._frames = asyncio.Queue[bytes]()

    async def _send(self, event: Any) -> None:
        if data := event.get("body"):
            self._frames.put_nowait(data[len(framed(b"")) :])

    async def exchange(self, **fields: Any) -> AsyncIterator[ConnectDeviceResponse]:
        """Sends a frame, and yields those that arrive."""
        self.incoming.put_nowait(body(framed(ConnectDeviceRequest(**fields).SerializeToString()), more=True))
        while True:
            frame = ConnectDeviceResponse.FromString(await self._frames.get())
            assert not frame.HasField("close"), frame.close
            yield frame
