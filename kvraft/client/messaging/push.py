"""Push tokens, and the feed of offline devices to wake."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from kvraft.api.limits import PUSH_LEASE_S_MAX
from kvraft.client.arguments import check_number, checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.messaging.message import ContentType, content_type_of
from kvraft.client.results import Header
from kvraft.client.users.commands import write
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import push_pb2

_TOKENS = Method("/kvraft.v1.PushService/ListPushTokens", push_pb2.ListPushTokensResponse.FromString)
_LEASE = Method("/kvraft.v1.PushService/LeasePushEntries", push_pb2.LeasePushEntriesResponse.FromString)
_POLL_S_MAX = 30.0


class PushOutcome(StrEnum):
    """The outcome of a leased entry."""

    SENT = "sent"
    """The notification was sent. The entry is deleted, or returns if more messages arrived meanwhile."""
    RETRY = "retry"
    """The notification failed. The entry returns after the retry delay."""
    TOKEN_INVALID = "token-invalid"  # noqa: S105 - a name
    """The provider rejected the token. The token and the entry are deleted."""


_OUTCOMES = {
    PushOutcome.SENT: push_pb2.PUSH_OUTCOME_SENT,
    PushOutcome.RETRY: push_pb2.PUSH_OUTCOME_RETRY,
    PushOutcome.TOKEN_INVALID: push_pb2.PUSH_OUTCOME_TOKEN_INVALID,
}


@checked
@dataclass(frozen=True, slots=True)
class PushResult:
    """The outcome of one leased entry, for `Push.acknowledge`. `PushEntry.result` creates it."""

    user_id: str
    device_id: str
    lease_revision: int
    outcome: PushOutcome = PushOutcome.SENT
    retry_delay_s: float = 0.0
    """With RETRY, the delay before the entry returns, at most 1 hour."""

    def to_message(self) -> push_pb2.PushResult:
        check_number("retry_delay_s", self.retry_delay_s, 0, PUSH_LEASE_S_MAX)
        message = push_pb2.PushResult(
            user_id=self.user_id,
            device_id=self.device_id,
            lease_revision=self.lease_revision,
            outcome=_OUTCOMES[self.outcome],
        )
        if self.retry_delay_s:
            message.retry_delay.FromMilliseconds(round(self.retry_delay_s * 1000))
        return message


@dataclass(frozen=True, slots=True)
class PushAlert:
    """The newest message from another user since the last notification, without its content."""

    sender_id: str
    group_id: str
    """ID of the group; empty for a direct message."""
    content_type: ContentType


@dataclass(frozen=True, slots=True)
class PushEntry:
    """An offline device with waiting messages."""

    user_id: str
    device_id: str
    provider: str
    """The provider's name, as given to `Push.set_token`."""
    token: str
    lease_revision: int
    """Identifies this lease of the entry."""
    waiting_messages: int
    """Number of messages in the device's queue, including receipts and events."""
    attempt: int
    """Number of times the entry has been leased, including this one."""
    create_time: datetime
    """When the entry entered the feed, in cluster time."""
    alert: PushAlert | None
    """The message to announce; None if only receipts, events and the user's own messages arrived, which call
    for a silent notification."""

    def result(self, outcome: PushOutcome = PushOutcome.SENT, *, retry_delay_s: float = 0.0) -> PushResult:
        """Returns the result to pass to `Push.acknowledge`."""
        return PushResult(self.user_id, self.device_id, self.lease_revision, outcome, retry_delay_s)

    @classmethod
    def of(cls, entry: push_pb2.PushEntry) -> PushEntry:
        alert = PushAlert(
            entry.alert.sender_id, entry.alert.group_id, content_type_of(entry.alert.content_type)
        )
        return cls(
            entry.user_id,
            entry.device_id,
            entry.token.provider,
            entry.token.token,
            entry.lease_revision,
            entry.waiting_messages,
            entry.attempt,
            entry.create_time.ToDatetime(UTC),
            alert if entry.HasField("alert") else None,
        )


@dataclass(frozen=True, slots=True)
class PushToken:
    """The address of a device at a push provider."""

    device_id: str
    provider: str
    token: str
    pending: bool
    """Whether the device has an entry in the feed, leased or not."""


@dataclass(frozen=True, slots=True)
class SetPushTokenResult:
    header: Header


@dataclass(frozen=True, slots=True)
class DeletePushTokenResult:
    header: Header
    deleted: bool
    """Whether the device had a token."""


@dataclass(frozen=True, slots=True)
class PushTokenList:
    header: Header
    tokens: tuple[PushToken, ...]
    """The tokens, ordered by device ID."""


@dataclass(frozen=True, slots=True)
class LeasePushResult:
    header: Header
    entries: tuple[PushEntry, ...]
    """The leased entries, oldest first."""


@dataclass(frozen=True, slots=True)
class AcknowledgePushResult:
    header: Header
    acknowledged: int
    """Number of results that matched a current lease."""


@checked
class Push:
    """`client.push`: push tokens and the push feed. Every method can raise KvraftError.

    A device with a token has one entry in the feed while it is offline and has messages for which it has not
    been notified. `lease` and `acknowledge` require write access to `Resource.PUSH_FEED` or to all users.
    """

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline

    async def set_token(
        self, user_id: str, device_id: str, token: str, *, provider: str = ""
    ) -> SetPushTokenResult:
        """Sets or replaces a device's token (1 to 4,096 bytes). `provider` is an application-defined name
        such as "apns" (at most 32 bytes). Raises NotFound (DEVICE_NOT_FOUND)."""
        request = push_pb2.SetPushTokenRequest(
            user_id=user_id, device_id=device_id, token=push_pb2.PushToken(provider=provider, token=token)
        )
        header, _ = await write(self._pipeline, "set_push_token", request)
        return SetPushTokenResult(header)

    async def delete_token(self, user_id: str, device_id: str) -> DeletePushTokenResult:
        """Deletes a device's token and its feed entry, if it has them."""
        request = push_pb2.DeletePushTokenRequest(user_id=user_id, device_id=device_id)
        header, response = await write(self._pipeline, "delete_push_token", request)
        return DeletePushTokenResult(header, response.deleted)

    async def tokens(
        self, user_id: str, device_id: str = "", *, consistency: Consistency = LINEARIZABLE
    ) -> PushTokenList:
        """Lists the tokens of a user's devices, or of one device."""
        level, min_revision = consistency_fields(consistency)
        request = push_pb2.ListPushTokensRequest(
            user_id=user_id, device_id=device_id, consistency=level, min_revision=min_revision
        )
        response = await self._failover.call(_TOKENS, request)
        tokens = tuple(
            PushToken(each.device_id, each.token.provider, each.token.token, each.pending)
            for each in response.tokens
        )
        return PushTokenList(Header.of(response.header), tokens)

    async def lease(
        self, *, max_entries: int = 100, lease_s: float = 30.0, wait_s: float = 0.0
    ) -> LeasePushResult:
        """Leases the oldest entries (at most 256) for `lease_s` (1 s to 1 hour), waiting up to `wait_s` if
        there are none. No other worker receives them until the lease expires. Raises ValueError.

        If a response is lost, the call is retried, and the entries in the lost response return to the feed
        when their lease expires.
        """
        check_number("lease_s", lease_s, 1, PUSH_LEASE_S_MAX)
        request = push_pb2.LeasePushEntriesRequest(max_entries=max_entries)
        request.lease_duration.FromMilliseconds(round(lease_s * 1000))
        clock = asyncio.get_running_loop().time
        ends_at_s = clock() + wait_s
        while True:
            # Each poll is shorter than an attempt's timeout, so that a node that hangs is detected.
            part_s = min(max(0.0, ends_at_s - clock()), self._failover.timeout_s / 4, _POLL_S_MAX)
            request.wait.FromMilliseconds(round(part_s * 1000))
            response = await self._failover.attempts(repeatable=True).call(_LEASE, request)
            if response.entries or clock() >= ends_at_s:
                return LeasePushResult(Header.of(response.header), tuple(map(PushEntry.of, response.entries)))

    async def acknowledge(self, results: Sequence[PushResult]) -> AcknowledgePushResult:
        """Reports the outcomes of 1 to 256 leased entries, skipping those whose lease has expired. Raises
        ValueError."""
        request = push_pb2.AcknowledgePushEntriesRequest(results=[each.to_message() for each in results])
        header, response = await write(self._pipeline, "acknowledge_push_entries", request)
        return AcknowledgePushResult(header, response.acknowledged)
