"""Reads keys from a running etcd, all at one revision.

Requests use etcd's JSON gateway, which also works behind HTTP proxies. With a client certificate they use
gRPC, because the gateway rejects client certificates once authentication is enabled.
"""

from __future__ import annotations

import json
import ssl
import urllib.error
import urllib.request
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPException
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit

import click
import grpc
from google.protobuf import json_format

from kvctl.import_export.key_lines import Record, deadline_after
from kvctl.import_export.sources.source import PAGE_KEYS, TIMEOUT_S, Options, Source, parsing_address
from kvraft.api import text_files
from kvraft.api.addresses import grpc_target
from kvraft.client import KeyRange
from kvraft.etcd.v3 import rpc_pb2
from kvraft.tls.files import TlsFiles

Json = dict[str, Any]
Call = Callable[[str, Json, str], Json]
"""Takes a gateway path, a request and a token. Raises OSError."""

_RPCS = {
    "auth/authenticate": ("Auth", "Authenticate"),
    "kv/range": ("KV", "Range"),
    "lease/timetolive": ("Lease", "LeaseTimeToLive"),
}
_STALE_TOKEN = ("invalid auth token", "revision of auth store is old", "revision in header is old")
_RENEWALS_MAX = 3


@contextmanager
def open_etcd(url: str, options: Options) -> Iterator[Source]:
    """Raises OSError, click.UsageError."""
    with parsing_address():
        parts = urlsplit(url)
        host = parts.hostname
        if not host:
            raise ValueError("the host is missing")
        address = f"{f'[{host}]' if ':' in host else host}:{parts.port or 2379}"
    if parts.path.strip("/") or parts.query:
        raise click.UsageError("an etcd address has no path or query; select keys with --prefix")
    if options.from_line > 1 and not options.revision:
        raise click.UsageError("--from-line needs the --source-revision that the first run printed")
    gateway = f"{parts.scheme.replace('etcd', 'http')}://{address}"
    with _grpc(address, options.tls) if options.tls.cert_file else _gateway(gateway, options.tls) as call:
        etcd = _Etcd(call, parts, options)
        yield Source(etcd.records(), lambda: etcd.count, resume_flags=f" --source-revision {etcd.revision}")


class _Etcd:
    """A key range at a fixed revision."""

    def __init__(self, call: Call, url: SplitResult, options: Options) -> None:
        self._call = call
        self._login = {"name": unquote(url.username or ""), "password": unquote(url.password or "")}
        self._token = self._authenticate() if url.username else ""
        self._deadlines_s: dict[str, float | None] = {"0": None}
        self._keys = KeyRange.prefix(options.prefix)
        self.revision = options.revision
        counted = self._range(self._keys.start, count_only=True)
        # A header has the current revision, not the one that was read: only the first one is used.
        self.revision = self.revision or int(counted["header"]["revision"])
        self.count = int(counted.get("count", 0))

    def records(self) -> Iterator[Record]:
        start, count, more = self._keys.start, 0, True
        while more:
            page = self._range(start, limit=PAGE_KEYS)
            for kv in page.get("kvs", ()):
                key = b64decode(kv["key"])
                yield Record(key, b64decode(kv.get("value", "")), self._deadline_s(kv.get("lease", "0")))
                start, count = key + b"\0", count + 1
            more = bool(page.get("more") and page.get("kvs"))
        if count != self.count:
            raise OSError(f"etcd returned {count:,} of {self.count:,} keys at revision {self.revision}")

    def _range(self, start: bytes, **fields: object) -> Json:
        key, end = (b64encode(each or b"\0").decode() for each in (start, self._keys.end))
        request = {"key": key, "range_end": end, "revision": str(self.revision), **fields}
        try:
            return self._request("kv/range", request)
        except OSError as error:
            if "has been compacted" not in str(error):
                raise
            raise OSError(f"etcd has compacted revision {self.revision}; import from the start") from None

    def _deadline_s(self, lease: str) -> float | None:
        """Returns when a lease ends unless it is renewed. etcd rounds the remaining seconds down, and reports
        -1 for a lease that has ended."""
        if lease not in self._deadlines_s:
            remaining_s = int(self._request("lease/timetolive", {"ID": lease}).get("TTL", 0))
            self._deadlines_s[lease] = deadline_after(remaining_s + 1)
        return self._deadlines_s[lease]

    def _authenticate(self) -> str:
        return str(self._call("auth/authenticate", self._login, "").get("token", ""))

    def _request(self, path: str, request: Json) -> Json:
        for _ in range(_RENEWALS_MAX if self._token else 0):
            try:
                return self._call(path, request, self._token)
            except OSError as error:
                if not any(text in str(error) for text in _STALE_TOKEN):
                    raise
            self._token = self._authenticate()
        return self._call(path, request, self._token)


@contextmanager
def _gateway(url: str, tls: TlsFiles) -> Iterator[Call]:
    context = None
    if tls.ca_file is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=text_files.read_pem(tls.ca_file).decode())

    def call(path: str, body: Json, token: str) -> Json:
        headers = {"Content-Type": "application/json", **({"Authorization": token} if token else {})}
        request = urllib.request.Request(f"{url}/v3/{path}", json.dumps(body).encode(), headers)  # noqa: S310
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=context) as response:  # noqa: S310
                result = json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                raise OSError(f"{url}: {error.read(300).decode(errors='replace')}") from None
        except OSError as error:
            raise OSError(f"{url}: {getattr(error, 'reason', error)}") from None
        except (HTTPException, ValueError):
            result = None
        if not isinstance(result, dict) or (path == "kv/range" and "header" not in result):
            raise OSError(f"{url} is not an etcd JSON gateway; check the port")
        return result

    yield call


@contextmanager
def _grpc(address: str, tls: TlsFiles) -> Iterator[Call]:
    files = tls.ca_file, tls.key_file, tls.cert_file
    credentials = grpc.ssl_channel_credentials(
        *(text_files.read_pem(each) if each else None for each in files)
    )

    def call(path: str, body: Json, token: str) -> Json:
        service, name = _RPCS[path]
        request = json_format.ParseDict(body, getattr(rpc_pb2, f"{name}Request")())
        method: Any = channel.unary_unary(f"/etcdserverpb.{service}/{name}")
        try:
            data = method(request.SerializeToString(), TIMEOUT_S, [("token", token)] if token else [])
        except grpc.RpcError as error:
            raise OSError(f"etcd at {address}: {error.details()}") from None
        response = getattr(rpc_pb2, f"{name}Response").FromString(data)
        return json_format.MessageToDict(response, preserving_proto_field_name=True)

    with grpc.secure_channel(
        grpc_target(address), credentials, [("grpc.max_receive_message_length", -1)]
    ) as channel:
        yield call
