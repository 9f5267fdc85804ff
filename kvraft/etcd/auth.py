"""The Auth service. An etcd client passes a principal's token as its password: `etcdctl --user ann:TOKEN`."""

from __future__ import annotations

from dataclasses import replace

from kvraft.client.errors import Unauthenticated
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header
from kvraft.v1 import auth_pb2


async def status(call: EtcdCall, _: rpc_pb2.AuthStatusRequest) -> rpc_pb2.AuthStatusResponse:
    """Serves AuthStatus, even to an unauthenticated client. Raises KvraftError."""
    try:
        result = await call.invoke(auth_pb2.WhoAmIRequest(), auth_pb2.WhoAmIResponse)
    except Unauthenticated:
        return rpc_pb2.AuthStatusResponse(enabled=True)
    return rpc_pb2.AuthStatusResponse(header=header(result.header), enabled=result.enabled)


async def authenticate(call: EtcdCall, request: rpc_pb2.AuthenticateRequest) -> rpc_pb2.AuthenticateResponse:
    """Serves Authenticate. Returns the password as the token, if it belongs to the named principal, so the
    proxy needs no session state. Raises KvraftError, EtcdError."""
    try:
        caller = await call.backend.caller(request.password)
        result = await replace(call, caller=caller).invoke(auth_pb2.WhoAmIRequest(), auth_pb2.WhoAmIResponse)
    except Unauthenticated:
        raise EtcdError.of(ErrorKind.AUTH_FAILED) from None
    if not result.enabled:
        raise EtcdError.of(ErrorKind.AUTH_NOT_ENABLED)
    if result.principal != request.name:
        raise EtcdError.of(ErrorKind.AUTH_FAILED)
    return rpc_pb2.AuthenticateResponse(header=header(result.header), token=request.password)
