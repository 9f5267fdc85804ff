"""Authorizes the gRPC streams that the gateway relays for end users."""

from __future__ import annotations

from typing import Any

from kvraft.api.errors import RequestError
from kvraft.api.operations import names_of_rpcs
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError
from kvraft.client.wire.attempts import is_retried
from kvraft.gateway.hook import refused_sends
from kvraft.gateway.hook.authorizer import Authorizer
from kvraft.proxy.backend import Caller
from kvraft.v1 import message_pb2
from kvraft.v1.pipeline_pb2 import PipelineRequest, WriteCommand

_SEND = message_pb2.DESCRIPTOR.services_by_name["MessageService"].methods_by_name["SendMessage"]


def check_path(path: str) -> None:
    """Raises RequestError for a call that could hide a write: a method that only a newer node knows, or
    BatchCall, which gains nothing at a gateway."""
    name = names_of_rpcs().get(path)
    if name == "BatchCall":
        raise RequestError(Reason.FORBIDDEN, "this gateway does not serve BatchCall to end users")
    if name is None and not path.startswith(("/grpc.health.", "/grpc.reflection.")):
        raise RequestError.of(Reason.UNIMPLEMENTED)


async def first_refusal(
    hook: Authorizer, caller: Caller, token: str, batch: PipelineRequest
) -> tuple[Exception, str] | None:
    """Returns the error and field path of a Pipeline batch's first refused command. Clients resend the other
    commands. Returns None if the batch, which this may change, can be forwarded. Raises RequestError or
    KvraftError if there is no decision."""
    batch.DiscardUnknownFields()  # a newer node might execute them
    parts = [_request_of(command) for command in batch.writes.commands]
    refusals = await hook.decide_all(await hook.user_of(caller, token), parts)
    for position, refusal in refusals.items():
        field = f"writes.commands[{position}]"
        if not refused_sends.expire(parts[position]):
            return refusal, field
        try:
            await caller.call(_SEND, parts[position])
        except KvraftError as error:
            if is_retried(error):
                raise
            return refused_sends.error_for(refusal, error), field
    # The request ID stands for the unchanged batch. Only sends are deduplicated without it.
    if refusals and all(type(part) is message_pb2.SendMessageRequest for part in parts):
        batch.writes.ClearField("request_id")
    return None


def _request_of(command: WriteCommand) -> Any:
    return next((request for _, request in command.user_data.ListFields()), command)
