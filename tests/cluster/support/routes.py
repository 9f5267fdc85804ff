"""The same request over each route, with the result in a form that can be compared. Nothing here retries."""

from __future__ import annotations

import base64
import copy
import http.client
import json
import re
from queue import SimpleQueue
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import grpc
from google.protobuf import json_format, message_factory
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2
from grpc_status import rpc_status
from websockets.exceptions import WebSocketException

from kvraft.api.operations import carried
from kvraft.gateway.routes import routes
from kvraft.gateway.unary import unary_methods
from kvraft.proxy.cells import claimed_user
from kvraft.v1 import pipeline_pb2, pipeline_pb2_grpc, user_data_pb2
from kvraft.v1.device_pb2 import DeviceError
from tests.cluster.support.devices import TRANSPORTS, Device
from tests.cluster.support.fronts import Front, bearer
from tests.cluster.support.harness import PATIENCE_S

REQUEST_ROUTES = ("unary", "Pipeline", "BatchCall", "REST", "Connect", "device")
_RPCS = {rpc.request: (path, rpc.method) for path, rpc in unary_methods().items()}
_COMMANDS = {kind: name for name, kind in carried(pipeline_pb2.WriteCommand).items()}
_USER_COMMANDS = {kind: name for name, kind in carried(user_data_pb2.UserDataCommand).items()}


class Outcome(NamedTuple):
    reason: str
    applied: str
    result: Any = None
    """The response, or the text of the error."""

    @property
    def verdict(self) -> tuple[str, str]:
        return self.reason, self.applied


OK = ("OK", "yes")
LOST = Outcome("CONNECTION_LOST", "unknown")


def of_problem(problem: Any) -> Outcome:
    return Outcome(problem["reason"], problem["applied"], problem["detail"])


def of_device(result: Any) -> Outcome:
    is_error = isinstance(result, DeviceError)
    return Outcome(result.reason, result.applied, result.message) if is_error else Outcome(*OK, result)


def of_status(status: status_pb2.Status | None) -> Outcome:
    return LOST if status is None else _of_info(status.details[0].value, status.message)


def _of_info(encoded: bytes, text: str) -> Outcome:
    info = error_details_pb2.ErrorInfo.FromString(encoded)
    return Outcome(info.reason, info.metadata["applied"], text)


def carries(route: str, request: Message) -> bool:
    """Returns whether a route can make a unary call."""
    if route == "REST":
        return any(each.method is _RPCS[type(request)][1] for each in routes())
    return route != "Pipeline" or type(request) in _COMMANDS or type(request) in _USER_COMMANDS


def _response_to(request: Message) -> Any:
    return message_factory.GetMessageClass(_RPCS[type(request)][1].output_type)()


def _take(fields: dict[str, Any], path: str) -> Any:
    """Removes and returns a field, which may be nested."""
    name, _, rest = path.partition(".")
    return _take(fields[name], rest) if rest else fields.pop(name)


class Connection:
    """One caller on one route. A Pipeline stream stays open between calls, until it fails."""

    def __init__(self, route: str, gateway: Front, token: str, user: str = "") -> None:
        self._user, self._device = user or claimed_user(token) or "service", None
        self._send = {
            "unary": self._unary,
            "Pipeline": self._pipeline,
            "BatchCall": self._batch_call,
            "REST": self._rest,
            "Connect": self._connect,
            "device": self._device_call,
        }[route]
        self._gateway, self._token = gateway, token
        self._channel = grpc.insecure_channel(gateway.address, [("grpc.use_local_subchannel_pool", 1)])
        self._stub = pipeline_pb2_grpc.PipelineServiceStub(self._channel)
        self._batches: SimpleQueue[Any] = SimpleQueue()
        self._stream: Any = None

    def close(self) -> None:
        if self._device is not None:
            self._device.close()
        self._batches.put(None)
        self._channel.close()

    def call(self, request: Message, key: str = "") -> Outcome:
        """`key`: the idempotency key, sent as a header where the route has one for each request."""
        try:
            return self._send(request, key)
        except grpc.RpcError as error:
            self._batches.put(None)
            self._batches, self._stream = SimpleQueue(), None
            return of_status(rpc_status.from_call(error))
        except (OSError, http.client.HTTPException, WebSocketException):
            return LOST

    def _headers(self, key: str = "") -> dict[str, str]:
        return bearer(self._token) | ({"Idempotency-Key": key} if key else {})

    def _metadata(self, key: str = "") -> list[tuple[str, str]]:
        return [(name.lower(), value) for name, value in self._headers(key).items()]

    def _unary(self, request: Message, key: str) -> Outcome:
        call = self._channel.unary_unary(_RPCS[type(request)][0])
        pending = call.future(request.SerializeToString(), metadata=self._metadata(key))
        encoded = pending.result(PATIENCE_S)  # a gRPC deadline would replace the timeout of the gateway
        return Outcome(*OK, _response_to(request).FromString(encoded))

    def _pipeline(self, request: Message, key: str) -> Outcome:
        if self._stream is None:
            batches = iter(self._batches.get, None)
            self._stream = self._stub.Pipeline(batches, metadata=self._metadata(), timeout=3 * PATIENCE_S)
        is_user_data = type(request) in _USER_COMMANDS
        name = (_USER_COMMANDS if is_user_data else _COMMANDS)[type(request)]
        command = {"user_data": {name: request}} if is_user_data else {name: request}
        writes = {"request_id": {"idempotency_key": key.encode()}, "commands": [command]}
        self._batches.put(pipeline_pb2.PipelineRequest(writes=writes))
        response = next(self._stream)
        result = response if response.HasField("error") else response.results[0]
        if (error := result.error).reason:
            return Outcome(error.reason, "unknown" if error.maybe_applied else "no", error.message)
        return Outcome(*OK, getattr(result.user_data if is_user_data else result, name))

    def _batch_call(self, request: Any, key: str) -> Outcome:
        if key:
            request = copy.deepcopy(request)
            request.request_id.idempotency_key = key.encode()
        call = {"method": _RPCS[type(request)][0], "request": request.SerializeToString()}
        batch = pipeline_pb2.BatchCallRequest(calls=[call])
        (answer,) = next(self._stub.BatchCall(batch, metadata=self._metadata(), timeout=PATIENCE_S)).answers
        if answer.HasField("status"):
            return of_status(status_pb2.Status.FromString(answer.status))
        return Outcome(*OK, _response_to(request).FromString(answer.response))

    def _device_call(self, request: Any, key: str) -> Outcome:
        """Connects again once the connection has ended. Each user has one of the three transports."""
        if self._device is None:
            transport = TRANSPORTS[sum(self._user.encode()) % len(TRANSPORTS)]
            hello = {"user_id": self._user, "device_id": "phone"}
            self._device = Device(self._gateway.address, self._token, transport, **hello)
        request = copy.deepcopy(request)
        if key:
            request.request_id.idempotency_key = key.encode()
        result = self._device.result(self._device.start(request))
        if self._device.close_error is not None:
            self._device.close()
            self._device = None
        return of_device(result)

    def _rest(self, request: Message, key: str) -> Outcome:
        route = next(each for each in routes() if each.method is _RPCS[type(request)][1])
        fields = json_format.MessageToDict(request, preserving_proto_field_name=True)
        path = re.sub(r"\{([\w.]+)\}", lambda match: quote(_take(fields, match[1]), safe=""), route.template)
        body = fields.get(route.body, fields)  # the field that the route names, or all of them
        query = urlencode(
            {name: "true" if value is True else value for name, value in fields.items()}, doseq=True
        )
        path, body = (path, body) if route.body else (f"{path}?{query}", None)
        answer = self._gateway.ask(route.verb, path, body, self._headers(key))
        if answer.status != 200:
            return of_problem(answer.json)
        return Outcome(*OK, json_format.Parse(answer.body, _response_to(request)))

    def _connect(self, request: Message, key: str) -> Outcome:
        headers = self._headers(key) | {"Content-Type": "application/proto"}
        answer = self._gateway.ask("POST", _RPCS[type(request)][0], request.SerializeToString(), headers)
        if answer.status != 200:
            error = json.loads(answer.body)
            return _of_info(base64.b64decode(error["details"][0]["value"] + "=="), error["message"])
        return Outcome(*OK, _response_to(request).FromString(answer.body))
