"""APNs, FCM and a Web Push service on loopback. They enforce the documented rules, and share no code with
`kvraft.push`: the decryption follows RFC 8291 itself."""

from __future__ import annotations

import asyncio
import base64
import hmac
import json
import os
import re
import secrets
import time
from collections import defaultdict
from contextlib import AsyncExitStack
from functools import cache
from pathlib import Path
from urllib.parse import parse_qsl

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from bench.http2_server import Request, Response, certify, serving

TOPIC, KEY_ID, TEAM_ID, PROJECT = "org.example.chat", "KEY1234567", "TEAM123456", "chat-1"
EMAIL = "push@chat-1.example"
P256 = ec.SECP256R1()


def b64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def unb64(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "==")


def pem(key) -> str:
    formats = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return key.private_bytes(*formats).decode()


def point(key) -> bytes:
    return key.public_key().public_bytes(
        serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
    )


@cache
def rsa_key(_name: str = "") -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65_537, 2_048)


def decrypt(body: bytes, key: ec.EllipticCurvePrivateKey, secret: bytes) -> bytes:
    def hkdf(salt: bytes, material: bytes, info: bytes) -> bytes:
        return hmac.digest(hmac.digest(salt, material, "sha256"), info + b"\1", "sha256")

    salt, record_size, sender, record = body[:16], int.from_bytes(body[16:20]), body[21:86], body[86:]
    assert body[20] == len(sender)
    assert len(record) <= record_size, "a message is one record"
    shared = key.exchange(ec.ECDH(), ec.EllipticCurvePublicKey.from_encoded_point(P256, sender))
    material = hkdf(secret, shared, b"WebPush: info\0" + point(key) + sender)
    cipher = AESGCM(hkdf(salt, material, b"Content-Encoding: aes128gcm\0")[:16])
    padded = cipher.decrypt(hkdf(salt, material, b"Content-Encoding: nonce\0")[:12], record, None).rstrip(
        b"\0"
    )
    assert padded[-1] == 2
    return padded[:-1]


def claims_of(token: str, public_key, algorithm: str) -> dict | None:
    """Checks only the signature, because tests move the clock."""
    try:
        return json.loads(jwt.PyJWS().decode(token, public_key, [algorithm]))
    except jwt.InvalidTokenError:
        return None


def error(status: int, reason: str = "", **headers: str) -> Response:
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    return Response(status, json.dumps({"reason": reason}).encode(), headers)


def fcm_error(status: int, name: str, code: str = "", **headers: str) -> Response:
    details = [{"@type": "type.googleapis.com/google.firebase.fcm.v1.FcmError", "errorCode": code}]
    body = {"error": {"code": status, "status": name, "details": details if code else []}}
    return Response(status, json.dumps(body).encode(), error(status, **headers).headers)


class Mock:
    streams_max = 1_000

    def __init__(self) -> None:
        self.url = ""
        self.requests: list[Request] = []
        self.delivered: dict[str, list[dict]] = defaultdict(list)
        """By device token."""
        self.faults: list[Response | str] = []
        """What the next requests get instead: a response, "goaway" or "break"."""
        self.outage: Response | None = None
        self.broken: dict[object, Response | None] = {}
        """By connection: what all its requests get. With None, it answers only pings."""
        self.is_responding = asyncio.Event()
        self.is_responding.set()
        self.secrets: set[str] = set()
        """The tokens of devices and of the worker."""

    async def __call__(self, request: Request) -> Response:
        self.requests.append(request)
        await self.is_responding.wait()
        if request.connection in self.broken:
            return self.broken[request.connection] or await asyncio.Future()
        fault = self.faults.pop(0) if self.faults else self.outage
        if isinstance(fault, str):
            request.connection.close(goaway=b'{"reason":"Shutdown"}' if fault == "goaway" else None)
            return Response(500)
        if request.headers[":method"] != "POST":
            return error(405, "MethodNotAllowed")
        try:
            return fault or self.respond(request)
        except (AssertionError, LookupError, ValueError) as violation:
            return Response(400, repr(violation).encode())


def check_apple(headers: dict, payload: dict) -> None:
    aps, priority = payload["aps"], headers.get("apns-priority", "10")
    is_visible = bool(aps.keys() & {"alert", "badge", "sound"})
    assert headers["apns-push-type"] == ("alert" if is_visible else "background")
    assert priority in (("1", "5", "10") if is_visible else ("5",))
    assert len(headers.get("apns-collapse-id", "").encode()) <= 64
    assert (expiration := int(headers["apns-expiration"])) == 0 or expiration > time.time()
    assert isinstance(aps.get("badge", 0), int)
    assert "alert" in aps or "mutable-content" not in aps


class Apns(Mock):
    streams_max = 1
    """Until a connection has presented a valid token."""

    def __init__(self, key: ec.EllipticCurvePrivateKey) -> None:
        super().__init__()
        self.key = key
        self.devices: dict[str, str] = {}
        """The topic of each token; empty after the app was removed."""
        self.bearers: dict[object, tuple[str, float]] = {}
        """By connection: its token, and when it was first seen."""
        self.skew_s = 0

    def register(self, topic: str = TOPIC) -> str:
        self.devices[token := secrets.token_hex(32)] = topic
        self.secrets.add(token)
        return token

    def unregister(self, token: str) -> None:
        self.devices[token] = ""

    def respond(self, request: Request) -> Response:
        headers, now = request.headers, time.time() + self.skew_s
        self.secrets.add(bearer := headers["authorization"].removeprefix("bearer "))
        claims = claims_of(bearer, self.key.public_key(), "ES256")
        if not claims or (claims["iss"], jwt.get_unverified_header(bearer)["kid"]) != (TEAM_ID, KEY_ID):
            return error(403, "InvalidProviderToken")
        if now - claims["iat"] > 3_600:
            return error(403, "ExpiredProviderToken")
        previous, since = self.bearers.get(request.connection, ("", 0))
        if bearer != previous:
            if now - since < 1_200:
                return error(429, "TooManyProviderTokenUpdates")
            self.bearers[request.connection] = bearer, now
            request.connection.allow_streams()
        if not (found := re.fullmatch(r"/3/device/(\w+)", headers[":path"])):
            return error(404, "BadPath")
        if len(request.body) > 4_096:
            return error(413, "PayloadTooLarge")
        if (topic := self.devices.get(found[1])) is None:  # also a token of the other environment
            return error(400, "BadDeviceToken")
        if topic != headers["apns-topic"]:
            return error(400, "DeviceTokenNotForTopic") if topic else error(410, "Unregistered")
        check_apple(headers, payload := json.loads(request.body))
        self.delivered[found[1]].append(payload)
        return Response(200)


class Fcm(Mock):
    def __init__(self) -> None:
        super().__init__()
        self.devices: dict[str, str] = {}
        """The project of each token; empty after the app was removed."""
        self.access_tokens: dict[str, float] = {}

    def register(self, project: str = PROJECT) -> str:
        self.devices[token := f"{secrets.token_urlsafe(16)}:APA91b{secrets.token_urlsafe(90)}"] = project
        self.secrets.add(token)
        return token

    def unregister(self, token: str) -> None:
        self.devices[token] = ""

    def respond(self, request: Request) -> Response:
        if request.headers[":path"] == "/token":
            return self._authorize(request)
        if self.access_tokens.get(request.headers["authorization"].removeprefix("Bearer "), 0) < time.time():
            return fcm_error(401, "UNAUTHENTICATED")
        if request.headers[":path"] != f"/v1/projects/{PROJECT}/messages:send":
            return fcm_error(404, "NOT_FOUND")
        assert request.headers["content-type"] == "application/json"
        message = json.loads(request.body)["message"]
        assert message.keys() <= {"token", "data", "notification", "android", "apns", "webpush"}
        for key, value in message["data"].items():
            assert isinstance(value, str)
            assert not re.match(r"(from|notification|message_type)$|google|gcm", key)
        assert len(json.dumps(message["data"], ensure_ascii=False).encode()) <= 4_096
        assert 0 <= int(message["android"]["ttl"].removesuffix("s")) <= 28 * 86_400
        assert message["android"]["priority"] in ("NORMAL", "HIGH")
        check_apple(message["apns"]["headers"], message["apns"]["payload"])
        if (project := self.devices.get(message["token"])) is None:
            return fcm_error(400, "INVALID_ARGUMENT", "INVALID_ARGUMENT")
        if not project:
            return fcm_error(404, "NOT_FOUND", "UNREGISTERED")
        if project != PROJECT:
            return fcm_error(403, "PERMISSION_DENIED", "SENDER_ID_MISMATCH")
        self.delivered[message["token"]].append(message)
        return Response(200, b'{\n  "name": "projects/chat-1/messages/1"\n}')

    def _authorize(self, request: Request) -> Response:
        assert request.headers["content-type"] == "application/x-www-form-urlencoded"
        form = dict(parse_qsl(request.body.decode()))
        assert form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer"
        if not (claims := claims_of(form["assertion"], rsa_key().public_key(), "RS256")):
            return Response(400, b'{"error": "invalid_grant"}')
        assert (claims["iss"], claims["aud"]) == (EMAIL, f"{self.url}/token")
        assert claims["scope"] == "https://www.googleapis.com/auth/firebase.messaging"
        assert time.time() < claims["exp"] <= claims["iat"] + 3_600
        self.access_tokens[token := f"ya29.{secrets.token_urlsafe()}"] = time.time() + 3_599
        self.secrets |= {token, form["assertion"]}
        return Response(200, json.dumps({"access_token": token, "expires_in": 3_599}).encode())


class WebPush(Mock):
    def __init__(self, key: ec.EllipticCurvePrivateKey) -> None:
        super().__init__()
        self.key = key
        self.devices: dict[str, tuple] = {}
        """By path."""

    def register(self, server_key: bytes = b"") -> str:
        """Returns the JSON of a browser's subscription."""
        path, key, secret = f"/send/{secrets.token_urlsafe()}", ec.generate_private_key(P256), os.urandom(16)
        keys = {"p256dh": b64(point(key)), "auth": b64(secret)}
        token = json.dumps({"endpoint": self.url + path, "expirationTime": None, "keys": keys})
        self.devices[path] = token, key, secret, server_key or point(self.key)
        self.secrets |= {path[6:], *keys.values()}
        return token

    def unregister(self, token: str) -> None:
        del self.devices[json.loads(token)["endpoint"].removeprefix(self.url)]

    def respond(self, request: Request) -> Response:
        headers = request.headers
        if headers[":path"] not in self.devices:
            return error(410, "Unregistered")
        token, key, secret, server_key = self.devices[headers[":path"]]
        bearer, sent_key = re.fullmatch(r"vapid t=(\S+), ?k=(\S+)", headers["authorization"]).groups()
        self.secrets.add(bearer)
        if unb64(sent_key) != server_key:
            return error(403, "VapidPkHashMismatch")
        claims = claims_of(bearer, ec.EllipticCurvePublicKey.from_encoded_point(P256, server_key), "ES256")
        if not claims or claims["aud"] != self.url or not 0 < claims["exp"] - time.time() <= 86_400:
            return error(403, "BadJwtToken")
        if len(request.body) > 4_096:
            return error(413, "PayloadTooLarge")
        assert claims["sub"].startswith(("mailto:", "https:"))
        assert headers["ttl"].isdigit()
        assert headers["urgency"] in ("very-low", "low", "normal", "high")
        assert re.fullmatch(r"[A-Za-z0-9_-]{1,32}", headers["topic"])
        assert headers["content-encoding"] == "aes128gcm"
        self.delivered[token].append(json.loads(decrypt(request.body, key, secret)))
        return Response(201)


class Mocks:
    """`webpush` and `other_browser` are two services of Web Push."""

    def __init__(self, directory: Path, monkeypatch) -> None:
        """From now on, this process and its children trust only the mocks, and use no proxy."""
        self.directory = directory / "mocks"
        self.directory.mkdir()
        self._tls, ca_file = certify(self.directory / "tls")
        monkeypatch.setenv("SSL_CERT_FILE", str(ca_file))
        for name in [
            each for each in os.environ if each.lower().endswith("_proxy") or each == "SSL_CERT_DIR"
        ]:
            monkeypatch.delenv(name)
        vapid = ec.generate_private_key(P256)
        self.apns, self.fcm = Apns(ec.generate_private_key(P256)), Fcm()
        self.webpush, self.other_browser = WebPush(vapid), WebPush(vapid)
        self.all = {"apns": self.apns, "fcm": self.fcm, "webpush": self.webpush, "other": self.other_browser}

    async def start(self, stack: AsyncExitStack) -> Mocks:
        for each in self.all.values():
            port = await stack.enter_async_context(serving(each, self._tls, each.streams_max))
            each.url = f"https://127.0.0.1:{port}"
        (self.directory / "apns.p8").write_text(pem(self.apns.key))
        (self.directory / "vapid.pem").write_text(pem(self.webpush.key))
        self.write_account()
        return self

    def write_account(self, **changes: str) -> None:
        account = {"private_key": pem(rsa_key()), "private_key_id": "1", "client_email": EMAIL}
        account |= {"type": "service_account", "project_id": PROJECT, "token_uri": f"{self.fcm.url}/token"}
        (self.directory / "fcm.json").write_text(json.dumps(account | changes))

    def config(self, settings: str = "") -> Path:
        hosts = [each.url.removeprefix("https://") for each in (self.webpush, self.other_browser)]
        (file := self.directory / "push.toml").write_text(f"""{settings}
            [providers.apns]
            key_file = "apns.p8"
            key_id = "{KEY_ID}"
            team_id = "{TEAM_ID}"
            topic = "{TOPIC}"
            url = "{self.apns.url}"
            [providers.fcm]
            key_file = "fcm.json"
            url = "{self.fcm.url}"
            [providers.webpush]
            key_file = "vapid.pem"
            subject = "mailto:ops@example.org"
            allowed_hosts = {json.dumps(hosts)}
        """)
        return file

    def leaks(self, text: str) -> list[str]:
        """Returns the tokens and the lines of keys that a text contains."""
        keys = "".join(map(pem, (self.apns.key, self.webpush.key, rsa_key())))
        lines = [each for each in keys.splitlines() if len(each) == 64]
        return [each for each in (*lines, *(s for m in self.all.values() for s in m.secrets)) if each in text]
