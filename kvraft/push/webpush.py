"""Web Push (RFC 8030), with encryption (RFC 8291) and VAPID (RFC 8292)."""

from __future__ import annotations

import base64
import json
import re
import time
from dataclasses import dataclass
from functools import lru_cache

import http_ece
import jwt
from cryptography.hazmat.primitives.asymmetric import ec

from kvraft.push import keys
from kvraft.push.config import HOST, WebPushConfig
from kvraft.push.https import Https, Response
from kvraft.push.provider import Notification, Outcome, Provider, Result, encode

_TOKEN_USE_S = 6 * 3_600
"""Apple wants a token to be used for at least an hour, and none may be valid for more than a day."""
_STANDARD_BASE64 = str.maketrans("-_", "+/")
_ENDPOINT = re.compile(f"https://({HOST})/[!-~]*")
"""Only plain URLs, which all parsers read alike."""


@dataclass(frozen=True, slots=True, repr=False)
class _Subscription:
    endpoint: str
    host: str
    public_key: bytes
    secret: bytes

    @classmethod
    def parse(cls, token: str) -> _Subscription | None:
        try:
            fields = json.loads(token)
            keys = (str.translate(fields["keys"][each], _STANDARD_BASE64) for each in ("p256dh", "auth"))
            public_key, secret = (base64.b64decode(each + "==") for each in keys)
            found = _ENDPOINT.fullmatch(fields["endpoint"])
        except (ValueError, LookupError, TypeError, RecursionError):
            return None
        is_valid = len(public_key) == 65 and len(secret) == 16
        return (
            cls(found[0], found[1].removesuffix(":443"), public_key, secret) if found and is_valid else None
        )


class WebPush(Provider):
    """Sends to the subscriptions that were made with one key."""

    def __init__(self, config: WebPushConfig) -> None:
        super().__init__(Https())
        self._config = config
        self._authorization = lru_cache(maxsize=1_024)(self._sign)  # users choose the subdomains

    def server_of(self, token: str) -> str:
        return self._allowed_host(_Subscription.parse(token))

    async def send(self, token: str, notification: Notification) -> Outcome:
        # Browsers revoke a subscription whose pushes show nothing.
        if not notification.is_alert and not notification.retracts:
            return Outcome(Result.SKIPPED)
        if (subscription := _Subscription.parse(token)) is None:
            return Outcome(
                Result.REJECTED, "the token is not the JSON of a subscription with an HTTPS endpoint"
            )
        if not self._allowed_host(subscription):
            return Outcome(Result.REJECTED, f"the host {subscription.host[:100]} is not in allowed_hosts")
        try:
            body = http_ece.encrypt(
                encode(dict(notification.data)),
                private_key=ec.generate_private_key(ec.SECP256R1()),
                dh=subscription.public_key,
                auth_secret=subscription.secret,
                version="aes128gcm",
            )
        except ValueError:
            return Outcome(Result.REJECTED, "the subscription's key is not on the curve P-256")
        headers = {
            "authorization": self._authorization(subscription.host, int(time.time()) // _TOKEN_USE_S),
            "content-encoding": "aes128gcm",
            "content-type": "application/octet-stream",
            "ttl": str(notification.ttl_s),
            "urgency": "high",
            # The service can read headers. Without the salt, it could test guesses of the IDs.
            "topic": notification.conversation_tag(subscription.secret),
        }
        return _outcome(await self.https.post(subscription.endpoint, headers, body))

    def _allowed_host(self, subscription: _Subscription | None) -> str:
        host = f".{subscription.host}" if subscription else ""
        return next((each for each in self._config.allowed_hosts if host.endswith(f".{each}")), "")

    def _sign(self, host: str, period: int) -> str:
        claims = {"aud": f"https://{host}", "exp": (period + 2) * _TOKEN_USE_S, "sub": self._config.subject}
        return (
            f"vapid t={jwt.encode(claims, self._config.key, 'ES256')}, k={keys.public_text(self._config.key)}"
        )


def _outcome(response: Response) -> Outcome:
    status = response.status
    if 200 <= status < 300:
        result = Result.SENT
    elif status in (404, 410):
        result = Result.UNREGISTERED
    elif status in (401, 403):
        result = Result.MISCONFIGURED
    else:  # Microsoft's service throttles with 406
        result = Result.FAILED if status in (406, 408, 429) or status >= 500 else Result.REJECTED
    return Outcome.of(result, response, response.field("reason"))
