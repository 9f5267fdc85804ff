"""Explains in one sentence why a device was or was not notified."""

from __future__ import annotations

from datetime import UTC, datetime

from kvraft.client import PushOutcome, PushState, PushToken, PushTokenKind, PushTokenList
from kvraft.console.values import printable


def explain(device_id: str, push: PushTokenList, *, is_suspended: bool) -> str:
    """Returns plain text."""
    if is_suspended:
        return "It gets no alerts, because the user is suspended."
    token = next((token for token in push.tokens if token.device_id == device_id), None)
    if token is None or not token.token:
        cause = _without_token(device_id, push, has_voip_token=token is not None)
        return f"It gets no alerts, because {cause}."
    if token.state is PushState.ONLINE:
        return "It is connected, so it receives messages directly and is not notified."
    return _pending(token) if token.pending else _idle(token)


def _without_token(device_id: str, push: PushTokenList, *, has_voip_token: bool) -> str:
    for lost in push.lost_tokens:
        if lost.device_id == device_id and lost.kind is PushTokenKind.ALERT:
            cause = "another device or account took over" if lost.taken_over else "the provider rejected"
            return f"{cause} its push token{_at(lost.lose_time)} and the app has not set a new one"
    if has_voip_token:
        return "it has only a VoIP token"
    return "it has no push token (the app must set one after each login)"


def _pending(token: PushToken) -> str:
    match token.state:
        case PushState.WAITING if not token.attempts:
            return f"A notification became due{_at(token.pending_time)}, but no push worker has taken it yet."
        case PushState.WAITING:
            return f"A notification was not confirmed in {_attempts(token)} and waits for a push worker."
        case PushState.LEASED:
            return (
                f"A push worker took a notification{_at(token.last_attempt_time)} and has not reported the "
                "outcome."
            )
        case PushState.DELAYED:
            return f"A notification failed in {_attempts(token)} and will be retried{_at(token.return_time)}."
        case _:
            return "A notification is in the push feed, and no push worker has confirmed it yet."


def _idle(token: PushToken) -> str:
    when = _at(token.last_attempt_time)
    if token.last_attempt_time is None:
        return "No notification is due, because no new message is waiting for it."
    if not token.last_alerted:
        return (
            f"The last notification{when} had no alert, because the new messages were muted, already read, "
            "or only receipts and events."
        )
    if token.last_outcome is PushOutcome.DROPPED:
        return f"The push worker dropped the last alert{when}, and no new message is waiting for it."
    if token.last_outcome is PushOutcome.SENT:
        provider = printable(token.provider) or "the provider"
        return f"The last alert was handed to {provider}{when}, and no new message is waiting for it."
    return f"The last alert, attempted{when}, was not confirmed, and no new message is waiting for it."


def _attempts(token: PushToken) -> str:
    return f"{token.attempts:,} attempt{'' if token.attempts == 1 else 's'}"


def _at(time: datetime | None) -> str:
    return "" if time is None else f" at {time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
