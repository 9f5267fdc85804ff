"""Reads string keys from a Redis server, or from every primary of a Redis Cluster.

SCAN returns every key that stays on its server during the whole scan. It can miss a key that moves between
shards, so the import fails unless the slots are complete, stable and the same before and after.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click
from redis import ConnectionPool, Redis
from redis.connection import parse_url
from redis.exceptions import AskError, NoPermissionError, RedisError, ResponseError

from kvctl.import_export.json_lines import BadLineError
from kvctl.import_export.key_lines import Record, deadline_after
from kvctl.import_export.sources.source import PAGE_KEYS, TIMEOUT_S, Item, Options, Source, parsing_address
from kvraft.api import text_files
from kvraft.tls.files import TlsFiles

_SLOTS = 16_384
_RESHARDED = "Redis Cluster is resharding or has failed over; import again when it is stable"

Address = tuple[str, int]


@contextmanager
def open_redis(url: str, options: Options) -> Iterator[Source]:
    """Raises OSError, click.UsageError."""
    if options.from_line > 1:
        raise click.UsageError("Redis returns keys in no fixed order, so --from-line cannot be used")
    with ExitStack() as stack:
        with parsing_address():
            parts = urlsplit(url)
            settings = {"socket_timeout": TIMEOUT_S, **parse_url(parts.geturl())}  # type: ignore[no-untyped-call]
            if parts.path.strip("/") and "db" not in settings:
                raise ValueError(f"{parts.path} is not a database number; select keys with --prefix")
        settings |= {"protocol": 2, "decode_responses": False, **_tls_settings(options.tls, stack)}
        try:
            servers = _Servers(settings, stack)
            yield Source(servers.items(options.prefix), servers.count, resume_flags=None)
        except RedisError as error:
            raise OSError(f"Redis: {error}") from None


def _tls_settings(tls: TlsFiles, stack: ExitStack) -> dict[str, str]:
    """The client takes paths, so a file that OpenSSL might reject is copied to a private directory."""
    settings = {}
    files = {"ssl_ca_certs": tls.ca_file, "ssl_certfile": tls.cert_file, "ssl_keyfile": tls.key_file}
    for name, file in files.items():
        if file is not None:
            usable, pem = file, text_files.read_pem(file)
            if pem != text_files.read_key(file):
                usable = Path(stack.enter_context(tempfile.TemporaryDirectory())) / name
                usable.write_bytes(pem)
            settings[name] = str(usable)
    return settings


class _Servers:
    """The servers that together hold all keys."""

    def __init__(self, settings: dict[str, Any], stack: ExitStack) -> None:
        def connect(address: Address) -> Any:
            own: dict[str, Any] = {**settings, "host": address[0], "port": address[1]}
            pool = ConnectionPool(**own)
            return stack.enter_context(closing(Redis.from_pool(pool)))

        self._host = settings.get("host", "localhost")
        self._seed = connect((self._host, settings.get("port", 6379)))
        self._slots = self._read_slots(self._seed) if _is_cluster(self._seed) else {}
        self._primaries = [connect(each) for each in sorted(set(self._slots.values()))] or [self._seed]
        if "db" not in settings:
            with suppress(ResponseError):
                if others := sorted(set(self._seed.info("keyspace")) - {"db0"}):
                    raise click.UsageError(
                        f"Redis also has keys in {', '.join(others)}; end the address with the number of a "
                        "database, such as /0"
                    )

    def count(self) -> float | None:
        try:
            return float(sum(each.dbsize() for each in self._primaries))
        except ResponseError:
            return None

    def items(self, prefix: bytes) -> Iterator[Item]:
        pattern = re.sub(rb"[\\*?\[\]]", rb"\\\g<0>", prefix) + b"*"
        self._check_stable()
        for server in self._primaries:
            cursor = None
            while cursor != 0:
                cursor, keys = server.scan(cursor or 0, match=pattern, count=PAGE_KEYS)
                yield from _read(server, keys)
        self._check_stable()

    def _read_slots(self, server: Any) -> dict[range, Address]:
        slots = {
            range(first, last + 1): ((primary[0] or b"").decode() or self._host, primary[1])
            for first, last, primary, *_ in _cluster_command(server, "SLOTS")
        }
        if (served := sum(map(len, slots))) != _SLOTS:
            raise OSError(f"Redis Cluster serves only {served:,} of {_SLOTS:,} slots")
        return slots

    def _check_stable(self) -> None:
        if not self._slots:
            return
        for server in self._primaries:
            is_migrating = re.search(rb"\[[0-9]+-[<>]-", _cluster_command(server, "NODES"))
            if is_migrating or self._read_slots(server).keys() != self._slots.keys():
                raise OSError(_RESHARDED)
        if self._read_slots(self._seed) != self._slots:
            raise OSError(_RESHARDED)


def _is_cluster(server: Any) -> bool:
    """HELLO needs no permission; servers before Redis 6 have INFO instead."""
    try:
        hello = server.execute_command("HELLO", 2)
    except ResponseError:
        return bool(server.info("cluster").get("cluster_enabled"))
    except TypeError as error:  # the client checks query parameters on its first connection
        raise click.UsageError(f"invalid address: {error}") from None
    return b"cluster" in hello


def _cluster_command(server: Any, name: str) -> Any:
    try:
        return server.execute_command("CLUSTER", name)
    except NoPermissionError:
        raise OSError("to read a Redis Cluster, the user needs +cluster|slots and +cluster|nodes") from None


def _read(server: Any, keys: list[bytes]) -> Iterator[Item]:
    pipeline = server.pipeline(transaction=False)
    for key in keys:
        pipeline.get(key).pttl(key).type(key)
    replies = pipeline.execute(raise_on_error=False)
    for key, value, ttl_ms, kind in zip(keys, replies[::3], replies[1::3], replies[2::3], strict=True):
        if value is None or ttl_ms == -2:  # expired or deleted since the scan
            continue
        error = next((each for each in (value, ttl_ms) if isinstance(each, Exception)), None)
        if error is None:
            yield Record(key, value, deadline_after(ttl_ms / 1000 if ttl_ms >= 0 else None))
        elif isinstance(error, NoPermissionError):
            yield BadLineError(f"key {key[:80]!r} is forbidden by the Redis ACL: {error}")
        elif "WRONGTYPE" in str(error):
            name = kind.decode() if isinstance(kind, bytes) else "collection"
            yield BadLineError(f"key {key[:80]!r} has the unsupported type {name}")
        else:
            raise OSError(_RESHARDED) if isinstance(error, AskError) else error
