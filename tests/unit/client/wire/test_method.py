"""The library's RPCs are the contract's, and what an attempt of each can do is what the contract says."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
import re
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pb2 import MethodOptions

import kvraft.client
from kvraft.api.operations import carried, contract, operations
from kvraft.client.wire.method import Method
from kvraft.client.wire.method import rpc as method_of
from kvraft.v1 import operation_pb2, pipeline_pb2, user_data_pb2

MODULES = [
    importlib.import_module(info.name)
    for info in pkgutil.walk_packages(kvraft.client.__path__, "kvraft.client.")
]
"""What nodes say to each other, which no client does."""
UNUSED = {
    "/kvraft.v1.KvService/CompactRevisions",
    "/kvraft.v1.LeaseService/KeepAliveLeases",
    "/kvraft.v1.PipelineService/BatchCall",
    "/kvraft.v1.GatewayService/Multiplex",
    "/kvraft.v1.DeviceService/ConnectDevice",
}
"""For gateways, the etcd proxy and for end users' devices."""
BATCHED = {
    request.DESCRIPTOR
    for command in (pipeline_pb2.WriteCommand, user_data_pb2.UserDataCommand)
    for request in carried(command).values()
    if request is not user_data_pb2.UserDataCommand
    and operations()[request].access != operation_pb2.ACCESS_NODE
}
"""The requests that clients send in the pipeline as commands. Internal commands have no RPC."""

RPCS: dict[str, MethodDescriptor] = {
    f"/{service.full_name}/{rpc.name}": rpc
    for file in contract()
    for service in file.services_by_name.values()
    for rpc in service.methods
}


def _methods(module: ModuleType) -> Iterator[Method[Any]]:
    """Yields the RPCs that a module looks up with `rpc`, and then those that it keeps in constants."""
    for proto, response in re.findall(r"\brpc\((\w+_pb2)\.(\w+)\)", inspect.getsource(module)):
        yield method_of(getattr(importlib.import_module(f"kvraft.v1.{proto}"), response))
    yield from (each for each in vars(module).values() if isinstance(each, Method))


METHODS = {method.path: method for module in MODULES for method in _methods(module)}


def _level(rpc: MethodDescriptor) -> int:
    return rpc.GetOptions().idempotency_level


def test_client_methods_match_the_api_paths_and_response_types() -> None:
    in_the_pipeline = {path for path, rpc in RPCS.items() if rpc.input_type in BATCHED}
    assert len(in_the_pipeline) == len(BATCHED), "each is what it would be as a call of its own"
    library = {path: method.parse(b"").DESCRIPTOR.full_name for path, method in METHODS.items()}
    assert library.items() <= {path: rpc.output_type.full_name for path, rpc in RPCS.items()}.items()
    assert library.keys() | in_the_pipeline | UNUSED == RPCS.keys()


@pytest.mark.parametrize("path", RPCS)
def test_no_write_rpc_is_marked_free_of_side_effects(path: str) -> None:
    rpc = RPCS[path]
    if rpc.input_type in BATCHED or "request_id" in rpc.input_type.fields_by_name:
        assert _level(rpc) != MethodOptions.NO_SIDE_EFFECTS


@pytest.mark.parametrize("path", RPCS)
def test_rpc_without_a_request_id_declares_its_idempotency(path: str) -> None:
    rpc = RPCS[path]
    is_numbered = rpc.input_type in BATCHED or "request_id" in rpc.input_type.fields_by_name
    # What is said in these streams is repeated by what their frames carry: numbers of batches and of queues.
    if not is_numbered and rpc.name not in (
        "Pipeline",
        "BatchCall",
        "ReceiveMessages",
        "ConnectDevice",
        "Multiplex",
    ):
        assert _level(rpc) != MethodOptions.IDEMPOTENCY_UNKNOWN


@pytest.mark.parametrize("path", METHODS)
def test_client_derives_retry_safety_from_the_idempotency_level(path: str) -> None:
    level = _level(RPCS[path])
    assert METHODS[path].changes_state == (level != MethodOptions.NO_SIDE_EFFECTS)
    assert METHODS[path].is_repeatable == (
        level != MethodOptions.IDEMPOTENCY_UNKNOWN or METHODS[path].is_keyed
    )


def test_send_keep_alive_and_export_are_retryable_writes() -> None:
    for name in ("BatchSendMessages", "SendMessage", "KeepAliveLease", "ExportUser", "RegisterClient"):
        (method,) = [each for each in METHODS.values() if each.name == name]
        assert method.changes_state
        assert method.is_repeatable
