"""How long messages are kept: retention, and disappearing messages."""

from __future__ import annotations

from dataclasses import dataclass

from google.protobuf.duration_pb2 import Duration

from kvraft.api.limits import HISTORY_AGE_MS_MAX, HISTORY_MESSAGES_MAX
from kvraft.client.arguments import check_number, checked
from kvraft.v1 import common_pb2

_LIFETIME_S_MAX = 366 * 86_400


@checked
@dataclass(frozen=True, slots=True, kw_only=True)
class Retention:
    """Limits on the history of a conversation. The oldest entries are deleted when either is exceeded."""

    max_age_s: float | None = None
    """Maximum age of an entry, from 1 s to 36,600 days. None selects the cluster's default, if it has one."""
    max_messages: int | None = None
    """Maximum number of entries, from 1 to 10,000,000. None selects the cluster's default, if it has one."""

    @classmethod
    def of(cls, message: common_pb2.Retention) -> Retention:
        max_age_s = message.max_age.ToMilliseconds() / 1000
        return cls(max_age_s=max_age_s or None, max_messages=message.max_messages or None)

    def to_message(self) -> common_pb2.Retention:
        message = common_pb2.Retention()
        if self.max_age_s is not None:
            check_number("max_age_s", self.max_age_s, 1, HISTORY_AGE_MS_MAX // 1000)
            message.max_age.FromMilliseconds(round(self.max_age_s * 1000))
        if self.max_messages is not None:
            check_number("max_messages", self.max_messages, 1, HISTORY_MESSAGES_MAX)
            message.max_messages = self.max_messages
        return message


def set_lifetime(disappear_after: Duration, seconds: float | None) -> None:
    """Sets a `disappear_after` field, unless `seconds` is None. Raises ValueError."""
    if seconds is not None:
        check_number("disappear_after_s", seconds, 1, _LIFETIME_S_MAX)
        disappear_after.FromMilliseconds(round(seconds * 1000))
