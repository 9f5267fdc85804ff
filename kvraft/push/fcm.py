"""Firebase Cloud Messaging's HTTP v1 API, with a service account."""

from __future__ import annotations

import re
import time
from typing import Any
from urllib.parse import urlencode

import jwt

from kvraft.push import apns
from kvraft.push.config import FcmConfig
from kvraft.push.https import Https, Response
from kvraft.push.provider import Credential, CredentialError, Notification, Outcome, Provider, Result, encode

_SCOPE = "https://www.googleapis.com/auth/firebase.messaging"
_GRANT = "urn:ietf:params:oauth:grant-type:jwt-bearer"
_DELAY_S = 10
_QUOTA_DELAY_S = 60
"""The least delays before a retry that FCM asks for."""


class Fcm(Provider):
    """Sends to the apps of one project."""

    def __init__(self, config: FcmConfig) -> None:
        super().__init__(Https())
        self._config = config
        self._credential = Credential(self._authorize, discard_interval_s=_QUOTA_DELAY_S)

    async def send(self, token: str, notification: Notification) -> Outcome:
        url = f"{self._config.url}/v1/projects/{self._config.account.project_id}/messages:send"
        body = encode({"message": _message(token, notification)})

        async def post(bearer: str) -> Response:
            headers = {"authorization": f"Bearer {bearer}", "content-type": "application/json"}
            return await self.https.post(url, headers, body)

        try:
            response = await post(bearer := await self._credential.get())
            is_expired = response.status == 401 and _code(response) != "THIRD_PARTY_AUTH_ERROR"
            if is_expired and self._credential.discard(bearer):
                response = await post(await self._credential.get())
        except CredentialError as error:
            return error.outcome
        return _outcome(response)

    async def _authorize(self) -> tuple[str, float, float]:
        """Exchanges a signed JWT for an access token (RFC 7523). Raises CredentialError, NoResponse."""
        account, now = self._config.account, int(time.time())
        claims = {
            "iss": account.email,
            "scope": _SCOPE,
            "aud": account.token_url,
            "iat": now,
            "exp": now + 3_600,
        }
        assertion = jwt.encode(claims, account.key, "RS256", {"kid": account.key_id})
        response = await self.https.post(
            account.token_url,
            {"content-type": "application/x-www-form-urlencoded"},
            urlencode({"grant_type": _GRANT, "assertion": assertion}).encode(),
        )
        token, lifetime_s = response.field("access_token"), response.field("expires_in")
        if isinstance(token, str) and re.fullmatch(r"[!-~]+", token) and isinstance(lifetime_s, int):
            return token, lifetime_s * 0.9, lifetime_s * 0.995
        result = Result.MISCONFIGURED if response.status in (400, 401, 403) else Result.FAILED
        failure = Outcome.of(result, response, response.field("error"), _DELAY_S)
        raise CredentialError(Outcome(result, f"no access token: {failure.reason}", failure.delay_s))


def _message(token: str, notification: Notification) -> dict[str, Any]:
    """Has no `notification`, with which Android would not run the app's handler in the background."""
    is_alert, (headers, aps) = notification.is_alert, apns.message_of(notification)
    android = {"priority": "HIGH" if is_alert else "NORMAL", "ttl": f"{notification.ttl_s}s"}
    if not is_alert:  # FCM throttles collapsible messages to one in 3 minutes, too few for alerts
        android["collapse_key"] = "badge"
    return {
        "token": token,
        "data": dict(notification.data),
        "android": android,
        "apns": {"headers": headers, "payload": {"aps": aps}},
        "webpush": {"headers": {"TTL": str(notification.ttl_s), "Urgency": "high" if is_alert else "low"}},
    }


def _code(response: Response) -> object:
    """Returns FCM's own error code, or else the generic one."""
    details = response.field("error", "details")
    for each in details if isinstance(details, list) else ():
        if isinstance(each, dict) and "errorCode" in each:
            return each["errorCode"]
    return response.field("error", "status")


def _outcome(response: Response) -> Outcome:
    if (status := response.status) == 200:
        return Outcome.of(Result.SENT, response, None)
    if (code := _code(response)) == "UNREGISTERED":  # a wrong project ID also causes a 404
        return Outcome.of(Result.UNREGISTERED, response, code)
    if status == 400 or code == "SENDER_ID_MISMATCH":
        return Outcome.of(Result.REJECTED, response, code)
    if status == 429:
        return Outcome.of(
            Result.FAILED, response, code, _DELAY_S if response.retry_after_s else _QUOTA_DELAY_S
        )
    return Outcome.of(Result.FAILED if status >= 500 else Result.MISCONFIGURED, response, code, _DELAY_S)
