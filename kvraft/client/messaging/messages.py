"""Messages: sent to users and groups, and received from the queue of each device."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import partial

from kvraft.api.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from kvraft.api.reasons import Reason
from kvraft.client.arguments import check_number, checked, ignores_removed
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.errors import (
    KvraftError,
)
from kvraft.client.header import Header
from kvraft.client.listing import Listing, whole_list
from kvraft.client.messaging.device_sessions import DeviceSession, GivenSession, OwnSession
from kvraft.client.messaging.message import (
    OutgoingMessage,
    SendResult,
    body_of,
    check_destination,
    device_payloads_of,
)
from kvraft.client.messaging.message_parts import ContentType, Media
from kvraft.client.messaging.receive_stream import ReceiveStream
from kvraft.client.messaging.receiver import (
    WINDOW_BYTES,
    WINDOW_MESSAGES,
    Receiver,
    Reception,
)
from kvraft.client.messaging.results import (
    AcknowledgeResult,
    DeadLetter,
    DeadLetterPage,
    DeleteDeadLettersResult,
    DeleteMessageResult,
    EditMessageResult,
    PullResult,
    PurgeQueueResult,
    Queue,
    QueuePage,
    QueueResult,
    RedriveResult,
)
from kvraft.client.messaging.worker import Worker
from kvraft.client.releases import Releases
from kvraft.client.users.commands import write
from kvraft.client.users.sessions import Sessions
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.batch_stream import SHARED_CALLS_MIN
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.pipeline import Pipeline
from kvraft.client.wire.status import doubt_results, error_of_batch, in_doubt
from kvraft.v1 import common_pb2, message_pb2, pipeline_pb2


@checked
class Messages:
    """`client.messages`: messages, queues and dead letters. Every method can raise KvraftError."""

    __slots__ = ("_failover", "_leader", "_pipeline", "_releases", "_sessions", "_stream")

    def __init__(
        self,
        failover: Failover,
        pipeline: Pipeline,
        sessions: Sessions,
        stream: ReceiveStream,
        releases: Releases,
    ) -> None:
        self._failover = failover
        self._releases = releases
        self._pipeline = pipeline
        self._sessions = sessions
        self._leader = stream.leader
        self._stream = stream

    # --- sending ------------------------------------------------------------------------------

    async def send(
        self,
        sender_id: str,
        *,
        to: str = "",
        group: str = "",
        text: str | None = None,
        payload: bytes = b"",
        content_type: ContentType | None = None,
        media: Media | None = None,
        message_id: str = "",
        sender_device_id: str = "",
        conversation_id: str = "",
        client_time: datetime | None = None,
        ttl_s: float | None = None,
        deliver_time: datetime | None = None,
        collapse_key: str = "",
        ephemeral: bool = False,
        request_receipt: bool = False,
        for_service: bool = False,
        keep_history: bool = False,
        copy_to_sender: bool = False,
        device_payloads: Mapping[tuple[str, str], bytes] | None = None,
        reply_to: int = 0,
        silent: bool = False,
        scope_group: str = "",
        system: bool = False,
        directory_version: str = "",
    ) -> SendResult:
        """Sends a message to a user or group; `OutgoingMessage` describes the arguments. On return, a stored
        message is durable on a majority of the nodes.

        Raises NotFound (USER_NOT_FOUND, GROUP_NOT_FOUND), ResourceExhausted (QUEUE_FULL), PermissionDenied
        (NOT_MEMBER), InvalidArgument (MESSAGE_ID_REUSED), DeviceListStaleError or ValueError.
        """
        fields = dict(locals())  # the parameters
        del fields["self"]
        return await self._send(OutgoingMessage(**fields))

    async def send_many(self, messages: Sequence[OutgoingMessage]) -> list[SendResult | KvraftError]:
        """Sends messages concurrently and returns a result or an error for each. They may be accepted in any
        order; use `send_in_order` to preserve it. If ValueError is raised, nothing was sent."""
        for message in messages:
            message.to_request()
        # Group messages may exceed the work budget of a batch, and a second batch would overtake the rest.
        step = SHARED_CALLS_MIN if any(message.group for message in messages) else len(messages)
        found: list[SendResult | KvraftError] = []
        while part := messages[len(found) : len(found) + step]:
            for outcome in await asyncio.gather(*map(self._send, part), return_exceptions=True):
                if not isinstance(outcome, SendResult | KvraftError):
                    raise outcome
                if isinstance(outcome, KvraftError) and is_retried(outcome):
                    step = len(messages)  # do not wait out the timeout once for every part
                found.append(outcome)
        return found

    async def send_in_order(self, messages: Sequence[OutgoingMessage]) -> list[SendResult | KvraftError]:
        """Sends 1 to 100 messages (at most 4 MiB in total) and returns a result or an error for each.

        Unlike concurrent `send` calls, the messages are accepted consecutively and in order. A large fan-out
        is split into several batches. On a retry, messages that were already accepted are deduplicated.
        Raises ValueError or KvraftError.
        """
        requests = [message.to_request() for message in messages]
        found: list[SendResult | KvraftError] = []
        is_in_doubt = False  # an unanswered attempt may have got further than its retry
        while True:
            rest = requests[len(found) :]
            batch = message_pb2.BatchSendMessagesRequest(requests=rest, allow_partial=True)
            try:
                response = await self._failover.call(rpc(message_pb2.BatchSendMessagesResponse), batch)
            except KvraftError as error:
                raise in_doubt(error, maybe_applied=bool(found)) from None
            if is_in_doubt:
                doubt_results(response)
            for request, each in zip(rest, response.results, strict=True):
                if each.error.reason == "TOO_MUCH_WORK" and found:
                    is_in_doubt = each.error.metadata.get("applied") == "unknown"
                    break  # as are those after it: they are the next batch
                found.append(self._sent_in_order(response.header, request, each))
            else:
                return found

    def _sent_in_order(
        self,
        header: common_pb2.ResponseHeader,
        request: message_pb2.SendMessageRequest,
        each: message_pb2.BatchSendMessagesResponse.Result,
    ) -> SendResult | KvraftError:
        if each.HasField("error"):
            reason = Reason.__members__.get(each.error.reason)
            error = pipeline_pb2.PipelineError(
                maybe_applied=reason is not None and reason.applied == "unknown",
                code=each.error.code,
                reason=each.error.reason,
                message=each.error.message,
                metadata=each.error.metadata,
            )
            endpoint = self._failover.endpoint.address
            failure = error_of_batch(error, call="SendMessage", writes=True, endpoint=endpoint)
            return in_doubt(failure, maybe_applied=error.metadata.get("applied") == "unknown")
        at = Header.of(header).at(each.response.header.revision)
        return SendResult.of(at, request.message.message_id, each.response)

    async def _send(self, message: OutgoingMessage) -> SendResult:
        request = message.to_request()
        message_id = request.message.message_id
        if message.ephemeral:
            # Only the leader knows who is connected. Nothing is stored, so it may be sent again; who got it
            # twice sees the same message.
            sent = await self._leader.call(rpc(message_pb2.SendMessageResponse), request)
            return SendResult.of(Header.of(sent.header), message_id, sent)
        header, response = await write(self._pipeline, "send_message", request)
        return SendResult.of(header, message_id, response)

    async def edit(
        self,
        sender_id: str,
        message_id: str,
        *,
        to: str = "",
        group: str = "",
        text: str | None = None,
        payload: bytes = b"",
        device_payloads: Mapping[tuple[str, str], bytes] | None = None,
        directory_version: str = "",
        revision: int = 0,
        sender_device_id: str = "",
    ) -> EditMessageResult:
        """Replaces the payload of a message in the history and in every queue that still holds it. Each
        device of the participants, except `sender_device_id`, also receives a `MessageEdited` event.

        `to` or `group` is the message's destination. Its `revision` is required once it is 24 hours old.
        Raises NotFound (MESSAGE_NOT_FOUND), DeviceListStaleError or ValueError.
        """
        check_destination(to, group)
        request = message_pb2.EditMessageRequest(
            message_id=message_id,
            sender_id=sender_id,
            device_id=sender_device_id,
            user_id=to or None,
            group_id=group or None,
            revision=revision,
            payload=body_of(text, payload),
            device_payloads=device_payloads_of(device_payloads),
            directory_version=directory_version,
        )
        header, response = await write(self._pipeline, "edit_message", request)
        return EditMessageResult.of(response, header)

    async def delete(
        self,
        sender_id: str,
        message_id: str,
        *,
        to: str = "",
        group: str = "",
        revision: int = 0,
        sender_device_id: str = "",
        actor_id: str = "",
    ) -> DeleteMessageResult:
        """Deletes a message for everyone: removes it from the queues, leaves a placeholder in the history and
        sends a `MessageDeleted` event. The other arguments and the errors are as for `edit`.

        `actor_id` is the user who deletes it: its sender, or an admin or owner of the group. Any other raises
        PermissionDenied. Without it, the application can delete any message, and an end user acts as
        themselves.
        """
        check_destination(to, group)
        request = message_pb2.DeleteMessageRequest(
            message_id=message_id,
            sender_id=sender_id,
            device_id=sender_device_id,
            user_id=to or None,
            group_id=group or None,
            revision=revision,
            actor_id=actor_id,
        )
        header, response = await write(self._pipeline, "delete_message", request)
        return DeleteMessageResult.of(response, header)

    # --- receiving ----------------------------------------------------------------------------

    @ignores_removed
    def receive(
        self,
        user_id: str,
        device_id: str,
        *,
        epoch: int | None = None,
        window_messages: int = WINDOW_MESSAGES,
        window_bytes: int = WINDOW_BYTES,
        until_empty: bool = False,
        ttl_s: float = 10.0,
        fail_on_disconnect: bool = False,
        reaction_events: bool = False,
    ) -> Receiver:
        """Returns an iterator over a device's messages, in queue order.

            async for message in client.messages.receive("bob", "phone"):
                print(message.text)
                await message.ack()

        `epoch` identifies the device's session. Without it, the receiver opens its own session with a TTL of
        `ttl_s`, replacing any existing one, and closes it at the end. `window_messages` (1 to 256) and
        `window_bytes` (at most 4 MiB) provide backpressure by limiting unacknowledged messages. With
        `until_empty`, iteration stops once the initial backlog is acknowledged. All receivers of a client
        share one stream per cell.

        With `fail_on_disconnect`, a crash, an exception, a lost connection or leaving the loop counts as a
        failed delivery of the oldest unanswered message, so that a message on which a receiver keeps crashing
        becomes a dead letter. A takeover does not count.

        With `reaction_events`, the device also receives `ReactionChanged` events while it is connected, and
        `SynchronizeRequired` if it may have missed some, or if the contacts, blocks or settings have changed.
        """
        session: DeviceSession
        if epoch is None:
            check_number("ttl_s", ttl_s, LEASE_TTL_MS_MIN // 1_000, LEASE_TTL_MS_MAX // 1_000)
            session = OwnSession(self._sessions.gateway("", ttl_s, outlast_cell0=True), user_id, device_id)
        else:
            session = GivenSession(epoch)
        reception = Reception(
            self._stream,
            user_id,
            device_id,
            session,
            self._releases,
            window_messages=window_messages or WINDOW_MESSAGES,
            window_bytes=window_bytes or WINDOW_BYTES,
            until_empty=until_empty,
            fail_on_disconnect=fail_on_disconnect,
            reaction_events=reaction_events,
        )
        return Receiver(reception)

    def work(
        self,
        user_id: str,
        device_id: str,
        *,
        lease_s: float = 30.0,
        max_messages: int = 1,
        until_empty: bool = False,
    ) -> Worker:
        """Returns an iterator over the jobs that one of several workers leases from a queue.

            async for job in client.messages.work("reports", "worker"):
                await build(job.text)
                job.ack_soon()

        A background task extends each lease, so do not block the event loop. If the worker dies, its jobs
        go to the others within `lease_s` (1 s to 1 hour). A higher `max_messages` (at most 256) leases short
        jobs faster, but a crash repeats up to that many. With `until_empty`, iteration stops once the jobs
        that were queued at its start are gone.
        """
        return Worker(
            self._failover,
            self._pipeline,
            self._releases,
            (user_id, device_id),
            lease_s=lease_s,
            max_messages=max_messages,
            until_empty=until_empty,
        )

    async def close(self) -> None:
        """Stops all receivers of this client. `Client.close` also does this."""
        await self._stream.detach_all()

    @ignores_removed
    async def pull(
        self,
        user_id: str,
        device_id: str,
        *,
        max_messages: int = 50,
        wait_s: float = 0.0,
        after_seq: int = 0,
    ) -> PullResult:
        """Reads the oldest messages (at most 256) with sequence numbers above `after_seq`, waiting up to
        `wait_s` if there are none. Messages stay in the queue until they are acknowledged."""
        clock = asyncio.get_running_loop().time
        ends_at_s = clock() + wait_s
        while True:
            # A call waits for a part of the time that an attempt may take, and is made again.
            part_s = min(max(0.0, ends_at_s - clock()), self._failover.timeout_s / 4)
            request = message_pb2.PullMessagesRequest(
                user_id=user_id, device_id=device_id, max_messages=max_messages, after_seq=after_seq
            )
            request.silent_messages = True  # for nodes of 0.9.0
            request.wait.FromMilliseconds(round(part_s * 1000))
            response = await self._failover.call(rpc(message_pb2.PullMessagesResponse), request)
            if response.deliveries or clock() >= ends_at_s:
                return PullResult.of(response)

    @ignores_removed
    async def acknowledge(
        self,
        user_id: str,
        device_id: str,
        *,
        through_seq: int = 0,
        seqs: Sequence[int] = (),
        nacks: Sequence[tuple[int, str]] = (),
        epoch: int = 0,
    ) -> AcknowledgeResult:
        """Acknowledges all messages up to a sequence number, and at most 1,000 individual ones. `nacks` lists
        rejected messages with their reasons. Raises Aborted (SESSION_SUPERSEDED) unless `epoch` is that of
        the device's session, or 0 for a device without one."""
        request = message_pb2.AcknowledgeMessagesRequest(
            user_id=user_id,
            device_id=device_id,
            epoch=epoch,
            through_seq=through_seq,
            seqs=seqs,
            nacks=[message_pb2.Nack(seq=seq, reason=reason, always_count=True) for seq, reason in nacks],
        )
        header, response = await write(self._pipeline, "acknowledge_messages", request)
        return AcknowledgeResult.of(response, header)

    # --- queues -------------------------------------------------------------------------------

    async def queue(
        self, user_id: str, device_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> QueueResult:
        """Returns the statistics of a device's queue."""
        request = message_pb2.GetQueueRequest(
            user_id=user_id, device_id=device_id, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(message_pb2.GetQueueResponse), request)
        return QueueResult.of(response)

    async def queues(
        self,
        user_id: str = "",
        *,
        only_nonempty: bool = False,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
        allow_partial: bool = False,
    ) -> QueuePage:
        """Lists the queues of one user or of all users. Returns up to `page_size` (1 to 1,000) items; pass
        the result's `next_page_token` as `page_token` to continue. With `allow_partial`, a list of all users
        skips unavailable cells instead of raising Unavailable."""
        request = message_pb2.ListQueuesRequest(
            user_id=user_id,
            only_nonempty=only_nonempty,
            page_size=page_size,
            page_token=page_token,
            allow_partial=allow_partial,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(rpc(message_pb2.ListQueuesResponse), request)
        return QueuePage.of(response)

    def all_queues(
        self, user_id: str = "", *, only_nonempty: bool = False, consistency: Consistency = LINEARIZABLE
    ) -> Listing[Queue]:
        """Yields all queues: `async for queue in client.messages.all_queues()`."""
        read = partial(self.queues, user_id, only_nonempty=only_nonempty, consistency=consistency)
        return whole_list(read, lambda page: page.queues)

    async def purge(
        self, user_id: str, device_id: str, *, seen: QueueResult | None = None
    ) -> PurgeQueueResult:
        """Deletes all messages in a queue, including scheduled ones. With `seen`, a result of `queue`, it
        keeps those that have arrived since."""
        request = message_pb2.PurgeQueueRequest(user_id=user_id, device_id=device_id)
        if seen is not None:
            request.before_seq, request.through_revision = seen.queue.next_seq, seen.header.revision
        await self._pipeline.level.admit(self._failover, request)
        header, response = await write(self._pipeline, "purge_queue", request)
        return PurgeQueueResult.of(response, header)

    # --- dead letters -------------------------------------------------------------------------

    @ignores_removed
    async def dead_letters(
        self,
        user_id: str,
        device_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> DeadLetterPage:
        """Reads one page of a device's dead letters, oldest first."""
        request = message_pb2.ListDeadLettersRequest(
            user_id=user_id,
            device_id=device_id,
            page_size=page_size,
            page_token=page_token,
            silent_messages=True,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(rpc(message_pb2.ListDeadLettersResponse), request)
        return DeadLetterPage.of(response)

    @ignores_removed
    def all_dead_letters(
        self, user_id: str, device_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> Listing[DeadLetter]:
        """Yields all dead letters of a device, oldest first."""
        read = partial(self.dead_letters, user_id, device_id, consistency=consistency)
        return whole_list(read, lambda page: page.dead_letters)

    async def redrive(self, user_id: str, device_id: str, seqs: Sequence[int] = ()) -> RedriveResult:
        """Requeues the given dead letters (at most 1,000; default: all) at the tail, with new sequence
        numbers."""
        request = message_pb2.RedriveDeadLettersRequest(user_id=user_id, device_id=device_id, seqs=seqs)
        header, response = await write(self._pipeline, "redrive_dead_letters", request)
        return RedriveResult.of(response, header)

    async def delete_dead_letters(
        self, user_id: str, device_id: str, seqs: Sequence[int] = ()
    ) -> DeleteDeadLettersResult:
        """Deletes the given dead letters (at most 1,000; default: all)."""
        request = message_pb2.DeleteDeadLettersRequest(user_id=user_id, device_id=device_id, seqs=seqs)
        header, response = await write(self._pipeline, "delete_dead_letters", request)
        return DeleteDeadLettersResult.of(response, header)
