"""The Apple Push Notification service, with token authentication."""

from __future__ import annotations

import re
import time
from typing import Any

import jwt

from kvraft.push.config import ApnsConfig
from kvraft.push.https import Https, Response
from kvraft.push.provider import Credential, Notification, Outcome, Provider, Result, encode

ALERT_TEXT = "New message"
"""Shown unless the app's extension replaces it. It is also the key of the app's translations."""
_TOKEN_USE_S = 40 * 60
_TOKEN_INTERVAL_S = 20 * 60
"""APNs refuses a token that is an hour old, and one that is renewed more often than this."""
_NEVER_RETRIED = ("BadDeviceToken", "DeviceTokenNotForTopic", "Forbidden", "PayloadTooLarge")


def message_of(notification: Notification) -> tuple[dict[str, str], dict[str, Any]]:
    """Returns the headers and the `aps` dictionary, which FCM also forwards to Apple's devices."""
    headers = {"apns-push-type": "alert"}  # the type `background` cannot set a badge
    aps: dict[str, Any] = {} if notification.badge is None else {"badge": notification.badge}
    if not notification.is_alert:
        # APNs stores one notification for an offline device, so a stored update could displace an alert.
        return headers | {"apns-priority": "5", "apns-expiration": "0"}, aps | {"content-available": 1}
    headers |= {
        "apns-priority": "10",
        "apns-expiration": str(int(time.time()) + notification.ttl_s),
        "apns-collapse-id": notification.conversation_tag(),
    }
    return headers, aps | {
        "alert": {"body": ALERT_TEXT, "loc-key": ALERT_TEXT},
        "sound": "default",
        "mutable-content": 1,
        "content-available": 1,  # React Native's background handler does not run without it
        "thread-id": notification.conversation_tag(),
    }


class Apns(Provider):
    """Sends to one app."""

    def __init__(self, config: ApnsConfig) -> None:
        super().__init__(Https(requires_http2=True))
        self._config = config
        self._credential = Credential(self._sign, discard_interval_s=_TOKEN_INTERVAL_S)

    async def send(self, token: str, notification: Notification) -> Outcome:
        if not re.fullmatch(r"[0-9a-fA-F]+", token):  # it becomes part of the path
            return Outcome(Result.REJECTED, "the token is not hexadecimal")
        headers, aps = message_of(notification)
        url, body = f"{self._config.url}/3/device/{token}", encode({**notification.data, "aps": aps})

        async def post(bearer: str) -> Response:
            own = {"authorization": f"bearer {bearer}", "apns-topic": self._config.topic}
            return await self.https.post(url, headers | own, body)

        response = await post(bearer := await self._credential.get())
        if response.field("reason") == "ExpiredProviderToken" and self._credential.discard(bearer):
            response = await post(await self._credential.get())
        return _outcome(response)

    async def _sign(self) -> tuple[str, float, float]:
        config = self._config
        claims = {"iss": config.team_id, "iat": int(time.time())}
        return jwt.encode(claims, config.key, "ES256", {"kid": config.key_id}), _TOKEN_USE_S, _TOKEN_USE_S


def _outcome(response: Response) -> Outcome:
    status, reason = response.status, response.field("reason")
    if status == 200:
        return Outcome.of(Result.SENT, response, None)
    if status == 410 and reason in ("Unregistered", "ExpiredToken"):
        return Outcome.of(Result.UNREGISTERED, response, reason)
    if reason in _NEVER_RETRIED:
        return Outcome.of(Result.REJECTED, response, reason)
    # Apple asks for 15 minutes after a 5xx, but that would also hold back the device's newer messages.
    is_transient = status == 429 or status >= 500 or reason == "IdleTimeout"
    return Outcome.of(Result.FAILED if is_transient else Result.MISCONFIGURED, response, reason)
