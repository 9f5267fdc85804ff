"""Who calls. A principal's token is the password of etcd's clients: `etcdctl --user ann:TOKEN`."""

from __future__ import annotations

from dataclasses import replace

from kvraft.client.errors import Unauthenticated
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import EtcdError, Refusal
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header
from kvraft.v1 import auth_pb2


async def status(call: EtcdCall, _: rpc_pb2.AuthStatusRequest) -> rpc_pb2.AuthStatusResponse:
    """Answers AuthStatus, also to whoever may do nothing. Raises KvraftError."""
    try:
        answer = await call.ask(auth_pb2.WhoAmIRequest(), auth_pb2.WhoAmIResponse)
    except Unauthenticated:
        return rpc_pb2.AuthStatusResponse(enabled=True)
    return rpc_pb2.AuthStatusResponse(header=header(answer.header), enabled=answer.enabled)


async def authenticate(call: EtcdCall, request: rpc_pb2.AuthenticateRequest) -> rpc_pb2.AuthenticateResponse:
    """Answers Authenticate with the token that was given as password, if it is that of this principal. Raises
    KvraftError, EtcdError."""
    try:
        caller = await call.backend.caller(request.password)
        answer = await replace(call, caller=caller).ask(auth_pb2.WhoAmIRequest(), auth_pb2.WhoAmIResponse)
    except Unauthenticated:
        raise EtcdError.of(Refusal.AUTH_FAILED) from None
    if not answer.enabled:
        raise EtcdError.of(Refusal.AUTH_NOT_ENABLED)
    if answer.principal != request.name:
        raise EtcdError.of(Refusal.AUTH_FAILED)
    return rpc_pb2.AuthenticateResponse(header=header(answer.header), token=request.password)
