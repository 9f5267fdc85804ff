"""Authorizes the gRPC streams that the gateway relays for end users."""

from __future__ import annotations

import time
from typing import Any

from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_VALUES_MAX
from kvraft.api.operations import names_of_rpcs
from kvraft.api.reasons import Reason
from kvraft.api.request_limits import check_encoded
from kvraft.gateway.hook import refused_sends
from kvraft.gateway.hook.authorizer import Authorizer, timed_out
from kvraft.gateway.hook.refused_sends import Refusals
from kvraft.proxy.backend import Caller
from kvraft.proxy.parsing import checked, decode
from kvraft.v1.message_pb2 import SendMessageRequest
from kvraft.v1.pipeline_pb2 import PipelineRequest, PipelineResponse, WriteCommand


def check_path(path: str) -> None:
    """Raises RequestError for a call that could hide a write: a method that only a newer node knows, or
    BatchCall, which gains nothing at a gateway."""
    name = names_of_rpcs().get(path)
    if name == "BatchCall":
        raise RequestError(Reason.FORBIDDEN, "this gateway does not serve BatchCall to end users")
    if name is None and not path.startswith(("/grpc.health.", "/grpc.reflection.")):
        raise RequestError.of(Reason.UNIMPLEMENTED)


class PipelineWrites:
    """Authorizes the batches of one Pipeline, one at a time.

    It never fails a single batch, because the client's next batch would overtake the commands that it
    resends. A refusal is the result of its command, and a missing or late decision ends the stream.
    """

    def __init__(self, hook: Authorizer, caller: Caller, token: str) -> None:
        self._hook, self._caller, self._token = hook, caller, token
        self.last_tag = 0
        """The tag of the last authorized batch. No later one has been forwarded."""
        self._refusals: dict[int, Refusals] = {}
        """By the tag of a batch in flight."""
        self._only_sends = set[int]()
        """The tags of the batches in flight that lose their request ID if a send is refused."""

    async def authorize(self, encoded_batch: bytes) -> bytes:
        """Returns the batch to forward. Raises RequestError or KvraftError if the stream must end."""
        began_s = time.monotonic()
        # The hook reads every command, so the batch has the total of an ordinary request.
        checked(check_encoded, PipelineRequest.DESCRIPTOR, encoded_batch, REQUEST_VALUES_MAX)
        batch = decode(PipelineRequest, encoded_batch)
        batch.DiscardUnknownFields()  # a newer node might execute them
        parts = [_request_of(command) for command in batch.writes.commands]
        user_id = await self._hook.user_of(self._caller, self._token)
        if refusals := await self._hook.decide_all(user_id, parts, batch.writes.request_id):
            self._refusals[batch.tag] = refusals
        if parts and batch.timeout_ms:
            if (left_ms := batch.timeout_ms - int(1_000 * (time.monotonic() - began_s))) <= 0:
                raise timed_out()
            batch.timeout_ms = left_ms
        # A retry may be decided differently, and would then conflict with its request ID. Only sends are
        # deduplicated without one.
        if parts and all(type(part) is SendMessageRequest for part in parts):
            self._only_sends.add(batch.tag)
            if refusals:
                batch.writes.ClearField("request_id")
        for position in refusals:
            if not refused_sends.expire(parts[position]):
                command = batch.writes.commands[position].user_data
                command.send_message.CopyFrom(refused_sends.placeholder(user_id))
        self.last_tag = batch.tag
        return batch.SerializeToString()

    def with_refusals(self, encoded_response: bytes) -> bytes:
        """Returns a node's response with the refusals among its results."""
        if not (self._refusals or self._only_sends):
            return encoded_response
        response = PipelineResponse.FromString(encoded_response)
        refusals, has_only_sends = self._refusals.get(response.tag, {}), response.tag in self._only_sends
        if not response.interim:
            self._refusals.pop(response.tag, None)
            self._only_sends.discard(response.tag)
        for index, result in enumerate(response.results):
            if refusal := refusals.get(response.positions[index] if response.interim else index):
                refused_sends.report(refusal, result.error)
            if has_only_sends and result.error.stored:
                result.error.stored = False  # an attempt without the ID may still be on its way
        return response.SerializeToString()


def _request_of(command: WriteCommand) -> Any:
    return next((request for _, request in command.user_data.ListFields()), command)
