"""What all providers share: notifications, outcomes and cached credentials."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import math
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from kvraft.api.copyable import Copyable
from kvraft.client import PushEntry
from kvraft.push.https import Https, Response


@dataclass(frozen=True, slots=True)
class Notification:
    """Has IDs but no content. Their limits keep every payload far below the providers' 4,096 bytes."""

    data: Mapping[str, str]
    """The fields that the app receives. FCM allows only strings."""
    is_alert: bool
    """Otherwise it updates the badge and the notifications."""
    badge: int | None
    ttl_s: int
    retracts: bool = False
    """Whether the device may show text that has been edited or removed."""

    @classmethod
    def of(cls, entry: PushEntry, ttl_s: int) -> Notification:
        """Returns the notification for an entry."""
        data = {"userId": entry.user_id, "unreadCount": str(entry.unread_count)}
        if alert := entry.alert:
            data |= {"senderId": alert.sender_id, "groupId": alert.group_id, "messageId": alert.message_id}
            data["revision"] = str(alert.revision)
            data["unlisted"] = "true" if alert.unlisted else ""
        data = {key: value for key, value in data.items() if value}
        return cls(data, bool(alert), entry.unread_count, ttl_s, entry.retracts)

    def conversation_tag(self, salt: bytes = b"") -> str:
        """Returns 32 URL-safe characters that identify the conversation."""
        group_id = self.data.get("groupId")
        return _tag(salt, self.data["userId"], group_id, None if group_id else self.data.get("senderId"))


def _tag(salt: bytes, *parts: str | None) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(salt + encode(parts)).digest()[:24]).decode()


def encode(value: object) -> bytes:
    """Returns compact JSON."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


class Result(StrEnum):
    """What became of a notification."""

    SENT = "sent"
    UNREGISTERED = "unregistered"
    """The provider says that the token is dead. Only this deletes it."""
    REJECTED = "rejected"
    """The same request can never succeed, as with a token of another app or environment."""
    MISCONFIGURED = "misconfigured"
    """It can succeed once the operator has corrected a key or a setting."""
    FAILED = "failed"
    """The provider is unreachable, overloaded or broken."""
    DEFERRED = "deferred"
    """It was not tried, because the provider is failing."""
    SKIPPED = "skipped"
    """There is nothing to send to this kind of token."""


REASON_PATTERN = re.compile(r"[A-Za-z_]{1,40}")
_BAD_TOKEN = ("BadDeviceToken", "DeviceTokenNotForTopic", "INVALID_ARGUMENT", "SENDER_ID_MISMATCH")
_RENEWAL_INTERVAL_S = 10


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one attempt."""

    result: Result
    reason: str = ""
    """Safe to log."""
    delay_s: float = 0.0
    """The least delay before a retry."""
    body: bytes = field(default=b"", repr=False)
    """The provider's response. It can quote the token."""
    is_token_bad: bool = False
    """Whether the provider would reject any notification to this token."""

    @classmethod
    def of(cls, result: Result, response: Response, code: object, delay_s: float = 0.0) -> Outcome:
        """`code` is the provider's name for the error."""
        reason = f" {code}" if isinstance(code, str) and REASON_PATTERN.fullmatch(code) else ""
        return cls(
            result,
            f"HTTP {response.status}{reason}",
            max(delay_s, response.retry_after_s),
            response.body,
            result is Result.REJECTED and code in _BAD_TOKEN,
        )

    @classmethod
    def of_unknown(cls, provider: str) -> Outcome:
        """Returns the outcome for a token whose provider has no table in the configuration."""
        return cls(Result.MISCONFIGURED, f"the token's provider {provider!r} is not configured")


class Provider(ABC):
    """A client of one push service."""

    def __init__(self, https: Https) -> None:
        self.https = https

    def server_of(self, _token: str) -> str:
        """Returns one of a few names, for tokens whose servers fail independently."""
        return ""

    @abstractmethod
    async def send(self, token: str, notification: Notification) -> Outcome:
        """Raises NoResponse."""


class CredentialError(Copyable):
    """The provider has issued no credential."""

    def __init__(self, outcome: Outcome) -> None:
        super().__init__(outcome.reason)
        self.outcome = outcome


class Credential:
    """A bearer token that all requests share."""

    def __init__(
        self, issue: Callable[[], Awaitable[tuple[str, float, float]]], *, discard_interval_s: float
    ) -> None:
        """`issue` returns a token, the seconds until its renewal, and the seconds until its expiry."""
        self._issue, self._discard_interval_s = issue, discard_interval_s
        self._issuing: asyncio.Task[str] | None = None
        self._token = ""
        self._issued_s = self._use_s = self._valid_s = 0.0
        self._discarded_s = self._tried_s = -math.inf

    async def get(self) -> str:
        """Concurrent calls share one renewal. They wait for it, and raise what `issue` does, only if the old
        token has expired."""
        age_s = abs(time.time() - self._issued_s) if self._token else math.inf  # the clock can be set back
        if age_s >= self._valid_s:
            return await asyncio.shield(self._renewal())
        if age_s >= self._use_s and abs(time.time() - self._tried_s) >= _RENEWAL_INTERVAL_S:
            self._renewal()
        return self._token

    def _renewal(self) -> asyncio.Task[str]:
        if self._issuing is None or self._issuing.done():
            self._issuing, self._tried_s = asyncio.create_task(self._renew()), time.time()
            self._issuing.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._issuing

    def discard(self, token: str) -> bool:
        """Reports that a token was refused as expired. Returns whether `get` now returns another."""
        if token == self._token and abs(time.time() - self._discarded_s) >= self._discard_interval_s:
            self._token, self._discarded_s = "", time.time()
        return token != self._token

    async def _renew(self) -> str:
        self._token, self._use_s, self._valid_s = await self._issue()
        self._issued_s = time.time()
        return self._token
