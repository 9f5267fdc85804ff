"""MessageService: sending, receiving and inspecting queues, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from google.protobuf.message import Message

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Answer, Failed, ListResult, Result
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.queues import queues
from kvraft.node.cells.parts import ListOptions
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.redaction import visible_error
from kvraft.rpc.cells.lists import list_across_cells
from kvraft.rpc.cells.router import Router
from kvraft.rpc.core import rules
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.continuation import BatchWriter
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.delivery import ephemeral, pulling
from kvraft.rpc.users.delivery.leasing import Leasing
from kvraft.rpc.users.delivery.queue_pages import DeadLetterPage, QueuePage
from kvraft.rpc.users.delivery.receive_service import ReceiveService
from kvraft.rpc.users.messages import message_responses
from kvraft.rpc.users.messages.message_requests import check_send, plain_command
from kvraft.rpc.users.user_requests import user_data_command
from kvraft.rpc.users.user_service import UserService
from kvraft.rpc.validation.field_rules import check_fields
from kvraft.v1 import message_pb2
from kvraft.wire.status import fill_error

_LIST_QUEUES = message_pb2.DESCRIPTOR.services_by_name["MessageService"].methods_by_name["ListQueues"]
_BATCH_OPTIONS = ListOptions(partial_after_s=1.5)
"""Longer than an election, and shorter than a client's first attempt, whose timeout loses all results."""


class MessageServicer(UserService):
    """Serves the messages of one node."""

    def __init__(
        self,
        node: Serving,
        headers: ResponseHeaders,
        write: Callable[[Message], Awaitable[Any]],
        router: Router,
    ) -> None:
        """`write` serves requests that are one log command."""
        super().__init__(node, headers)
        self._write = write
        self._batches = BatchWriter(node)
        self._receive = ReceiveService(node, headers, router.proxy)
        self._leasing = Leasing(node, headers)
        self._router = router

    # --- sending ------------------------------------------------------------------------------

    async def SendMessage(
        self, request: message_pb2.SendMessageRequest, context: Context
    ) -> message_pb2.SendMessageResponse:
        if request.ephemeral:
            check_send(request)
            return await ephemeral.send(self._router, self._headers, request, context)
        response: message_pb2.SendMessageResponse = await self._write(request)
        return response

    async def BatchSendMessages(
        self, request: message_pb2.BatchSendMessagesRequest, _context: Context
    ) -> message_pb2.BatchSendMessagesResponse:
        """Proposes the valid messages as one list, and returns a result for every message in request
        order."""
        rules.check_not_empty("requests", request.requests)
        batch = command_pb2.Command()
        rules.set_request_id(batch, request.request_id)
        refused: dict[int, RequestError] = {}
        commands = batch.list.commands
        for position, each in enumerate(request.requests):
            try:
                write = _batched_command(each)
            except RequestError as error:  # unlike in a Pipeline batch, an invalid message fails alone
                refused[position] = error
            else:
                commands.add().MergeFromString(write.command)
        revision = self._node.revision
        applied: Iterator[Answer] = iter(())
        if commands:
            answer = await self._batches.write(
                rules.Write(batch.SerializeToString(), grows_state=True),
                allow_partial=request.allow_partial,
                options=_BATCH_OPTIONS,
            )
            assert isinstance(answer.result, ListResult), answer
            revision, applied = answer.revision, iter(answer.result.answers)
        response = message_pb2.BatchSendMessagesResponse()
        for position, each in enumerate(request.requests):
            _fill(response.results.add(), each, refused.get(position) or next(applied).result)
        accepted = max(result.response.header.revision for result in response.results)
        response.header.CopyFrom(self._headers.at(accepted or revision))
        return response

    # --- receiving ----------------------------------------------------------------------------

    async def ReceiveMessages(
        self, requests: AsyncIterator[message_pb2.ReceiveMessagesRequest], context: Context
    ) -> None:
        await self._receive.serve(requests, context)

    async def PullMessages(
        self, request: message_pb2.PullMessagesRequest, _context: Context
    ) -> message_pb2.PullMessagesResponse:
        return await pulling.pull(self._node, self._headers, request)

    async def LeaseMessages(
        self, request: message_pb2.LeaseMessagesRequest, _context: Context
    ) -> message_pb2.LeaseMessagesResponse:
        return await self._leasing.serve(request)

    # --- queues -------------------------------------------------------------------------------

    async def GetQueue(
        self, request: message_pb2.GetQueueRequest, _context: Context
    ) -> message_pb2.GetQueueResponse:
        check_fields(request)
        user_id, device_id = request.user_id, request.device_id
        state = await self._fresh(request.consistency, request.min_revision)
        if not has_device(state, user_id, device_id):
            raise RequestError.of(Reason.DEVICE_NOT_FOUND)
        row = queues.find(state, user_id, device_id)
        return message_pb2.GetQueueResponse(
            header=self._header(), queue=message_responses.queue(user_id, device_id, row)
        )

    async def ListQueues(
        self, request: message_pb2.ListQueuesRequest, context: Context
    ) -> message_pb2.ListQueuesResponse:
        response: message_pb2.ListQueuesResponse = await list_across_cells(
            self._router,
            _LIST_QUEUES,
            self._queues_here,
            request,
            context,
            span_of=lambda each: QueuePage(each).span,
            empty=lambda: message_pb2.ListQueuesResponse(header=self._header()),
        )
        return response

    async def _queues_here(
        self, request: message_pb2.ListQueuesRequest, _context: Context
    ) -> message_pb2.ListQueuesResponse:
        """Reads a page of queues from this cell's shards."""
        page = QueuePage(request)
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        header = self._header()
        found, token = page.read(state, header.revision)
        return message_pb2.ListQueuesResponse(header=header, queues=found, next_page_token=token)

    # --- dead letters -------------------------------------------------------------------------

    async def ListDeadLetters(
        self, request: message_pb2.ListDeadLettersRequest, _context: Context
    ) -> message_pb2.ListDeadLettersResponse:
        page = DeadLetterPage(request)
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        header = self._header()
        found, token = page.read(state, header.revision)
        return message_pb2.ListDeadLettersResponse(header=header, dead_letters=found, next_page_token=token)


def _batched_command(request: message_pb2.SendMessageRequest) -> rules.Write:
    """Admits and validates one message of a batch, and returns its command. Raises RequestError."""
    plain = plain_command(request)
    if plain is None:  # a plain send has no list to limit
        request_limits.check(request)
    policy.admit_part(request)
    rules.check_no_request_id(request)
    return plain or user_data_command("send_message", request)


def _fill(
    result: message_pb2.BatchSendMessagesResponse.Result,
    request: message_pb2.SendMessageRequest,
    outcome: Result | RequestError,
) -> None:
    """Fills in the response or error for one message of a batch."""
    if isinstance(outcome, SendResult):
        result.response.MergeFromString(outcome.response(request))
        result.response.header.revision = outcome.revision
        return
    assert isinstance(outcome, Failed | RequestError), outcome
    error = request_error(outcome) if isinstance(outcome, Failed) else outcome
    fill_error(result.error, visible_error(error, CALL.get()))
