"""The request to the back end, signed as specified by Standard Webhooks (standardwebhooks.com)."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import json
import secrets
import time
from contextlib import suppress
from copy import copy
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

import structlog
from google.protobuf import json_format

from kvraft.api import text_files
from kvraft.api.addresses import is_loopback
from kvraft.gateway.hook.actions import Action
from kvraft.gateway.settings import GatewaySettings
from kvraft.gateway.writing import text_of
from kvraft.proxy.parsing import invalid
from kvraft.v1.common_pb2 import RequestId
from kvraft.version import __version__

if TYPE_CHECKING:
    from pyreqwest.client import Client

RELOAD_S = 5.0
"""How often the secrets are read again. Kubernetes replaces a mounted file without a signal."""
CACHE_S_MAX = 3_600
REASON_CHARACTERS_MAX = 200
_RESPONSE_BYTES_MAX = 16 << 10
_SECRET_BYTES_MIN = 24

_log = structlog.get_logger(__name__)


class NoDecision(Exception):
    """The back end did not return a decision. The message is for the log, and has no user data."""


class Unavailable(NoDecision):
    """The back end did not respond, or responded with 5xx or 429."""


class Throttled(Unavailable):
    """The back end responded with 429."""


class TimedOut(Unavailable):
    """The back end did not respond in time."""


class Decision(NamedTuple):
    """The back end's response."""

    allow: bool
    reason: str = ""
    cache_s: float = 0


class Webhook:
    """The back end's endpoint."""

    def __init__(self, settings: GatewaySettings) -> None:
        """Raises ValueError."""
        # Imported here, so that a gateway without a hook does not load the library.
        from pyreqwest.client import ClientBuilder
        from pyreqwest.exceptions import PyreqwestError

        assert settings.hook_url is not None
        assert settings.hook_secret_file is not None
        _check_url(settings.hook_url, settings)
        self._url, self._secret_file = settings.hook_url, settings.hook_secret_file
        self._settings = settings
        self._secrets, self._read_s = _read_secrets(self._secret_file), time.monotonic()
        self._transport_error = PyreqwestError

        def builder() -> ClientBuilder:
            return ClientBuilder().follow_redirects(False).no_proxy().user_agent(f"kvraft/{__version__}")

        try:
            self._client = builder().build()
            self._unpooled_client = builder().pool_max_idle_per_host(0).build()
        except PyreqwestError:
            raise ValueError("--hook-url needs CA certificates; install them, or set SSL_CERT_FILE") from None

    def reload(self) -> None:
        """Reads the secrets again. If the file is invalid, the previous ones stay in use."""
        self._read_s = time.monotonic()
        try:
            self._secrets = _read_secrets(self._secret_file)
        except ValueError as error:
            _log.error("hook secrets not reloaded", error=str(error))

    def check_secrets(self) -> None:
        """Raises ValueError if the file of secrets is invalid."""
        _read_secrets(self._secret_file)

    async def ask(self, user_id: str, action: Action, request: Any, place: bytes = b"") -> Decision:
        """`place` identifies a part of a batch that has a request ID. Raises NoDecision, or InvalidArgument
        if the request has no JSON form."""
        event_id, body = _event(user_id, action, request, place, has_content=self._settings.hook_content)
        headers = self._sign(event_id, body)
        try:
            async with asyncio.timeout(self._settings.hook_timeout_s):
                with suppress(self._transport_error):
                    return await self._post(self._client, headers, body)
                # The back end may just have closed any number of idle connections, as uvicorn does after each
                # crash of a handler. Only the failure of a new one shows that it is down.
                return await self._post(self._unpooled_client, headers, body)
        except TimeoutError:
            raise TimedOut(f"no response within {self._settings.hook_timeout_s:g} s") from None
        except self._transport_error as error:
            # The error's own message quotes the URL, which can contain credentials.
            causes = getattr(error, "details", {}).get("causes")
            raise Unavailable(causes[-1]["message"] if causes else type(error).__name__) from None

    def _sign(self, event_id: str, body: bytes) -> dict[str, str]:
        if time.monotonic() - self._read_s >= RELOAD_S:
            self.reload()
        timestamp = str(int(time.time()))
        signed = f"{event_id}.{timestamp}.".encode() + body
        digests = (hmac.digest(secret, signed, "sha256") for secret in self._secrets)
        return {
            "content-type": "application/json",
            "webhook-id": event_id,
            "webhook-timestamp": timestamp,
            "webhook-signature": " ".join(f"v1,{base64.b64encode(digest).decode()}" for digest in digests),
        }

    async def _post(self, client: Client, headers: dict[str, str], body: bytes) -> Decision:
        request = client.post(self._url).headers(headers).body_bytes(body)
        async with request.streamed_read_buffer_limit(_RESPONSE_BYTES_MAX).build_streamed() as response:
            if not 200 <= response.status < 300:
                kind = Unavailable if response.status >= 500 else NoDecision
                raise (Throttled if response.status == 429 else kind)(f"HTTP status {response.status}")
            return _parse(bytes(await response.body_reader.read(_RESPONSE_BYTES_MAX) or b""))

    async def close(self) -> None:
        """Closes the connections."""
        await self._client.close()
        await self._unpooled_client.close()


def identity_of(request_id: RequestId) -> bytes:
    """Returns the part of a request ID that its retries share. It is empty if the ID is not set."""
    if not (request_id.sequence or request_id.idempotency_key):
        return b""
    return b"%d:%d:%b" % (request_id.client_id, request_id.sequence, request_id.idempotency_key)


def _event(
    user_id: str, action: Action, request: Any, place: bytes, *, has_content: bool
) -> tuple[str, bytes]:
    """Returns the event's ID and body. A retry has the same ID at every gateway. As for the nodes, it is a
    retry only if a message ID or request ID says so, because a user may do the same thing twice.

    The ID covers the content that the back end sees, so that a decision stored under it cannot approve other
    content."""
    data = {
        "userId": user_id,
        "recipientIds": action.recipient_ids,
        "groupId": action.group_id,
        "messageId": getattr(getattr(request, "message", request), "message_id", ""),
        "silent": action.silent,
        "ephemeral": action.ephemeral,
    }
    if revision := getattr(request, "revision", 0):
        data["revision"] = str(revision)
    try:
        if action.is_scheduled:
            data["deliverTime"] = request.deliver_time.ToJsonString()
        digest = hashlib.sha256(json.dumps((action.type, data)).encode())
        if has_content:
            data["request"] = json.loads(text_of(request))
    except (ValueError, json_format.Error) as error:
        raise invalid(f"the request has an invalid value: {error}") from None
    is_deduplicated = action.type == "message.send" and not action.ephemeral
    if not is_deduplicated:
        digest.update(identity_of(request.request_id) or place or secrets.token_bytes(16))
    if has_content or action.type != "message.send":
        stable = copy(request)
        stable.request_id.first_unacknowledged = 0  # it advances between retries
        digest.update(stable.SerializeToString(deterministic=True))
    event = {"type": action.type, "timestamp": datetime.now(UTC).isoformat(), "data": data}
    return f"msg_{digest.hexdigest()[:32]}", json.dumps(event).encode()


def _parse(body: bytes) -> Decision:
    """Only `allow` decides, so that a mistake in `reason` cannot turn a refusal into a failure."""
    with suppress(ValueError, RecursionError):
        match json.loads(body):
            case {"allow": False, "reason": str(reason)}:
                # JSON can hold lone surrogates, which protobuf cannot.
                return Decision(False, reason[:REASON_CHARACTERS_MAX].encode(errors="replace").decode())
            case {"allow": True, "cacheSeconds": int(cache_s) | float(cache_s)} if cache_s > 0:
                return Decision(True, cache_s=min(cache_s, CACHE_S_MAX))
            case {"allow": bool(allow)}:
                return Decision(allow)
    raise NoDecision("the response is not a JSON object of up to 16 KiB with a boolean `allow`")


def _check_url(url: str, settings: GatewaySettings) -> None:
    """Raises ConfigError unless the HTTP library can send to the URL, and without plaintext on a network."""
    from pyreqwest.http import Url

    try:
        parts = urlsplit(str(Url(url)))
    except ValueError:
        settings.refuse("hook_url", "is not a URL")
    if parts.scheme not in ("http", "https"):
        settings.refuse("hook_url", "must begin with https:// or http://")
    address = parts.netloc.rpartition("@")[2] + ("" if parts.port else ":80")
    if parts.scheme == "http" and not (settings.insecure or is_loopback(address)):
        settings.refuse("hook_url", "needs https:// for another host; to allow plaintext, use --insecure")


def _read_secrets(path: Path) -> list[bytes]:
    try:
        lines = text_files.read_settings(path).split()
        keys = [base64.b64decode(line.removeprefix("whsec_"), validate=True) for line in lines]
    except OSError as error:
        raise ValueError(f"{path}: cannot read the hook's secrets: {error.strerror}") from None
    except ValueError:
        keys = []
    if min(map(len, keys), default=0) < _SECRET_BYTES_MIN:
        raise ValueError(f"{path}: each line must be whsec_ and at least {_SECRET_BYTES_MIN} bytes in Base64")
    return keys
