"""Push tokens, and the feed of offline devices to wake."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum

from google.protobuf.timestamp_pb2 import Timestamp

from kvraft.api.limits import PUSH_LEASE_S_MAX
from kvraft.client.arguments import check_number, checked, ignores_removed
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.header import Header
from kvraft.client.messaging import long_polls
from kvraft.client.messaging.push_results import (
    PUSH_TOKEN_KIND_NUMBERS,
    AcknowledgePushResult,
    DeletePushTokenResult,
    LostPushToken,
    PushAlert,
    PushState,
    PushTokenKind,
    SetPushTokenResult,
)
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.wire.method import Method, rpc
from kvraft.v1 import common_pb2, push_pb2

_LEASE = Method("/kvraft.v1.PushService/LeasePushEntries", push_pb2.LeasePushEntriesResponse.FromString)


class PushOutcome(StrEnum):
    """The outcome of a leased entry."""

    SENT = "sent"
    """The notification was sent. The entry is deleted, or returns if more messages arrived meanwhile."""
    RETRY = "retry"
    """The notification failed. The entry returns after the retry delay."""
    TOKEN_INVALID = "token-invalid"  # noqa: S105 - a name
    """The provider rejected the token. It is deleted, unless it was set again during the lease."""
    DROPPED = "dropped"
    """The worker chose to send nothing. The entry is deleted, as after SENT."""


_OUTCOMES = {
    PushOutcome.DROPPED: push_pb2.PUSH_OUTCOME_SENT,
    PushOutcome.SENT: push_pb2.PUSH_OUTCOME_SENT,
    PushOutcome.RETRY: push_pb2.PUSH_OUTCOME_RETRY,
    PushOutcome.TOKEN_INVALID: push_pb2.PUSH_OUTCOME_TOKEN_INVALID,
}
_OUTCOME_OF = {number: outcome for outcome, number in _OUTCOMES.items() if outcome != PushOutcome.DROPPED}


def _time(timestamp: Timestamp) -> datetime | None:
    return timestamp.ToDatetime(UTC) if timestamp.ByteSize() else None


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
    token_kind: PushTokenKind = PushTokenKind.ALERT
    """With TOKEN_INVALID, the token that was rejected."""

    def to_message(self) -> push_pb2.PushResult:
        check_number("retry_delay_s", self.retry_delay_s, 0, PUSH_LEASE_S_MAX)
        message = push_pb2.PushResult(
            user_id=self.user_id,
            device_id=self.device_id,
            lease_revision=self.lease_revision,
            outcome=_OUTCOMES[self.outcome],
            token_kind=PUSH_TOKEN_KIND_NUMBERS[self.token_kind],
            dropped=self.outcome == PushOutcome.DROPPED,
        )
        if self.retry_delay_s:
            message.retry_delay.FromMilliseconds(round(self.retry_delay_s * 1000))
        return message


@dataclass(frozen=True, slots=True)
class PushEntry:
    """An offline device with waiting messages."""

    user_id: str
    device_id: str
    provider: str
    """The provider's name, as given to `Push.set_token`."""
    token: str
    """The alert token; empty if the device has only a VoIP token."""
    lease_revision: int
    """Identifies this lease of the entry."""
    waiting_messages: int
    """Number of messages in the device's queue, including receipts and events."""
    attempt: int
    """Number of times the entry has been leased, including this one."""
    create_time: datetime
    """When the entry entered the feed, in cluster time."""
    alert: PushAlert | None
    """The message to announce; None if only the badge or the notifications are outdated, which calls for a
    silent notification."""
    unread_count: int = 0
    """The badge count: the user's unread messages in conversations with history (see `Push.lease`)."""
    voip_provider: str = ""
    voip_token: str = ""
    """The VoIP token; empty if the device has none."""
    approximate: bool = False
    """Whether `unread_count` may be too high, because the cell of one of the user's groups is unavailable."""
    retracts: bool = False
    """Whether a notification may show text that has been edited or removed."""

    def result(
        self,
        outcome: PushOutcome = PushOutcome.SENT,
        *,
        retry_delay_s: float = 0.0,
        token_kind: PushTokenKind = PushTokenKind.ALERT,
    ) -> PushResult:
        """Returns the result to pass to `Push.acknowledge`."""
        return PushResult(
            self.user_id, self.device_id, self.lease_revision, outcome, retry_delay_s, token_kind
        )

    @classmethod
    def of(cls, entry: push_pb2.PushEntry) -> PushEntry:
        return cls(
            entry.user_id,
            entry.device_id,
            entry.token.provider,
            entry.token.token,
            entry.lease_revision,
            entry.waiting_messages,
            entry.attempt,
            entry.create_time.ToDatetime(UTC),
            PushAlert.of(entry.alert) if entry.HasField("alert") else None,
            entry.unread_count,
            entry.voip_token.provider,
            entry.voip_token.token,
            entry.approximate,
            entry.retracts,
        )


@dataclass(frozen=True, slots=True)
class PushToken:
    """The tokens of a device, and the state of its notifications."""

    device_id: str
    provider: str
    token: str
    """The alert token; empty if the device has only a VoIP token."""
    pending: bool
    """Whether the device has an entry in the feed, leased or not."""
    voip_provider: str = ""
    voip_token: str = ""
    """The VoIP token; empty if the device has none."""
    state: PushState = field(default=PushState.UNKNOWN, compare=False)
    attempts: int = field(default=0, compare=False)
    """Number of times the current entry has been leased."""
    pending_time: datetime | None = field(default=None, compare=False)
    """When the current entry entered the feed."""
    return_time: datetime | None = field(default=None, compare=False)
    """When a leased or delayed entry returns to the feed."""
    last_attempt_time: datetime | None = field(default=None, compare=False)
    """When an entry of the device was last leased."""
    last_outcome: PushOutcome | None = field(default=None, compare=False)
    """The outcome of that lease; None if the worker has not reported one."""
    last_alerted: bool = field(default=False, compare=False)
    """Whether that entry had an alert. It has none if all new messages are read or muted."""

    @classmethod
    def of(cls, listed: push_pb2.ListPushTokensResponse.DeviceToken) -> PushToken:
        return cls(
            listed.device_id,
            listed.token.provider,
            listed.token.token,
            listed.pending,
            listed.voip_token.provider,
            listed.voip_token.token,
            PushState.of(listed.state),
            listed.attempts,
            _time(listed.pending_time),
            _time(listed.return_time),
            _time(listed.last_attempt_time),
            PushOutcome.DROPPED if listed.last_dropped else _OUTCOME_OF.get(listed.last_outcome),
            listed.last_alerted,
        )


@dataclass(frozen=True, slots=True)
class PushTokenList:
    header: Header
    tokens: tuple[PushToken, ...]
    """The tokens, ordered by device ID."""
    lost_tokens: tuple[LostPushToken, ...] = ()


@dataclass(frozen=True, slots=True)
class LeasePushResult:
    header: Header
    entries: tuple[PushEntry, ...]
    """The leased entries, oldest first."""


@checked
class Push(Service):
    """`client.push`: push tokens and the push feed. Every method can raise KvraftError.

    A device with a token has one entry in the feed while it is offline and has messages for which it has not
    been notified. `lease` and `acknowledge` require write access to `Resource.PUSH_FEED` or to all users.
    """

    __slots__ = ()

    async def set_token(
        self,
        user_id: str,
        device_id: str,
        token: str,
        *,
        provider: str = "",
        kind: PushTokenKind = PushTokenKind.ALERT,
        alerts_only: bool = False,
    ) -> SetPushTokenResult:
        """Sets or replaces a device's token (1 to 4,096 bytes), and takes it from any other device.
        `provider` is an application-defined name such as "apns" (at most 32 bytes). With `alerts_only`, as
        Web Push needs, entries without an alert are dropped. Raises NotFound
        (DEVICE_NOT_FOUND)."""
        request = push_pb2.SetPushTokenRequest(
            user_id=user_id,
            device_id=device_id,
            token=push_pb2.PushToken(provider=provider, token=token, alerts_only=alerts_only),
            kind=PUSH_TOKEN_KIND_NUMBERS[kind],
        )
        header, response = await write(self._pipeline, "set_push_token", request)
        return SetPushTokenResult.of(response, header)

    async def delete_token(
        self, user_id: str, device_id: str, *, kind: PushTokenKind | None = None
    ) -> DeletePushTokenResult:
        """Deletes a device's tokens, or one kind. Its feed entry goes with the last."""
        request = push_pb2.DeletePushTokenRequest(
            user_id=user_id, device_id=device_id, kind=None if kind is None else PUSH_TOKEN_KIND_NUMBERS[kind]
        )
        header, response = await write(self._pipeline, "delete_push_token", request)
        return DeletePushTokenResult.of(response, header)

    async def tokens(
        self, user_id: str, device_id: str = "", *, consistency: Consistency = LINEARIZABLE
    ) -> PushTokenList:
        """Lists the tokens of a user's devices, or of one device."""
        request = push_pb2.ListPushTokensRequest(
            user_id=user_id, device_id=device_id, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(push_pb2.ListPushTokensResponse), request)
        tokens, lost = map(PushToken.of, response.tokens), map(LostPushToken.of, response.lost_tokens)
        return PushTokenList(Header.of(response.header), tuple(tokens), tuple(lost))

    @ignores_removed
    async def lease(
        self,
        *,
        max_entries: int = 100,
        lease_s: float = 30.0,
        wait_s: float = 0.0,
        badge_excludes_muted: bool = True,
    ) -> LeasePushResult:
        """Leases the oldest entries (at most 256) for `lease_s` (1 s to 1 hour), waiting up to `wait_s` if
        there are none. No other worker receives them until the lease expires. Raises ValueError.

        Each unread conversation gets an alert. An entry without one is leased only if the device's badge or
        notifications are outdated. `badge_excludes_muted` omits muted conversations from `unread_count`.

        If a response is lost, the call is retried, and the entries in the lost response return to the feed
        when their lease expires.
        """
        check_number("lease_s", lease_s, 1, PUSH_LEASE_S_MAX)
        request = push_pb2.LeasePushEntriesRequest(
            max_entries=max_entries,
            badge_includes_muted=not badge_excludes_muted,
            per_conversation=True,  # a node of 0.9.0 reads these two
            badge_excludes_muted=badge_excludes_muted,
        )
        request.lease_duration.FromMilliseconds(round(lease_s * 1000))
        response = await long_polls.lease(
            self._failover, _LEASE, request, wait_s=wait_s, leased=lambda each: each.entries
        )
        return LeasePushResult(Header.of(response.header), tuple(map(PushEntry.of, response.entries)))

    async def acknowledge(self, results: Sequence[PushResult]) -> AcknowledgePushResult:
        """Reports the outcomes of up to 256 leased entries, skipping those whose lease has expired. Without
        results, no call is made and the header is all zeros. Raises ValueError."""
        if not results:
            return AcknowledgePushResult(Header.of(common_pb2.ResponseHeader()), 0)
        request = push_pb2.AcknowledgePushEntriesRequest(results=[each.to_message() for each in results])
        header, response = await write(self._pipeline, "acknowledge_push_entries", request)
        return AcknowledgePushResult.of(response, header)
