"""How a client connects to nodes: in plaintext, or with certificates that are renewed while it runs."""

from __future__ import annotations

import contextlib
import copy
import time
from pathlib import Path

import grpc
import grpc.aio

from kvraft.api import relay
from kvraft.api.addresses import grpc_target, socket_name
from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.client.wire.binding import PROCESS, Binding
from kvraft.client.wire.token import BearerToken, Headers
from kvraft.tls.credentials import CallerCredentials
from kvraft.tls.files import TlsError
from kvraft.tls.files import TlsFiles as TlsFiles  # noqa: PLC0414 - `kvraft.client` exports it from here
from kvraft.version import __version__

_RELOAD_S = 2.0
"""How often the TLS files are checked for changes, while there are calls."""

CHANNEL_OPTIONS: tuple[tuple[str, int | str], ...] = (
    # Lets nodes know which enum values this library can decode.
    ("grpc.primary_user_agent", f"kvraft-python/{__version__}"),
    # A proxy named in the environment would be asked even for 127.0.0.1.
    ("grpc.enable_http_proxy", 0),
    # Only `attempts` knows which calls are safe to retry.
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
    # A node that returns is found within a second; gRPC's default is 120.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Despite its name, the deadline for a connection, which takes three round trips with TLS. Calls fail
    # over sooner: see `endpoint.CONNECT_WAIT_S`.
    ("grpc.min_reconnect_backoff_ms", 5_000),
    # A name whose address has changed is looked up again within a second; by default within 30.
    ("grpc.dns_min_time_between_resolutions_ms", 1_000),
    # A vanished network is noticed after 15 s, and a hung server after 70 s, because gRPC waits a minute
    # for a ping's response. Matches what the server permits.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_send_message_length", CLIENT_MESSAGE_BYTES_MAX),
    ("grpc.max_receive_message_length", CLIENT_MESSAGE_BYTES_MAX),
)


_NUMBER = "kvraft.connection"


class Links:
    """The settings that all channels of a client share."""

    __slots__ = ("__weakref__", "_credentials", "_next_reload_s", "_options", "_token", "_via", "binding")

    def __init__(
        self, tls: TlsFiles | None, token: str | Path | None = None, number: int = 0, via: str = ""
    ) -> None:
        """Without `tls` they are plaintext. gRPC shares connections among channels that are alike: those of
        another `number` have connections of their own. `via` is an admin socket that relays all calls. Raises
        TlsError, ValueError; RuntimeError in a process that can have no client."""
        self.binding = Binding()
        self._via = via
        self._options = (*CHANNEL_OPTIONS, (_NUMBER, number)) if number else CHANNEL_OPTIONS
        self._token = None if token is None else BearerToken(token)
        self._credentials = None if tls is None else CallerCredentials(tls)
        self._next_reload_s = time.monotonic() + _RELOAD_S

    @property
    def owner(self) -> object:
        """The same object for all links that share their connections."""
        return self

    def unshared(self) -> Links:
        """Returns links whose channels share neither connections nor their backoff with others."""
        other = copy.copy(self)
        other._options = (*self._options, ("grpc.use_local_subchannel_pool", 1))
        return other

    @property
    def headers(self) -> Headers:
        """The metadata that authenticates each call."""
        return () if self._token is None else self._token.headers

    @property
    def credentials(self) -> grpc.ChannelCredentials | None:
        """The current channel credentials. Unusable new files are ignored: they may be half written."""
        if self._credentials is None:
            return None
        if time.monotonic() >= self._next_reload_s:
            self._next_reload_s = time.monotonic() + _RELOAD_S
            with contextlib.suppress(TlsError):
                self._credentials.renew()
        return self._credentials.current

    def path_prefix(self, address: str) -> str:
        """Returns what precedes the path of each call to a node."""
        return relay.PREFIX + address if self._via else ""

    def channel(self, address: str) -> grpc.aio.Channel:
        """Returns a new channel to a node."""
        address = self._via or address
        if address.startswith("unix:/"):
            path = Path(address.removeprefix("unix:").removeprefix("//"))
            channel = grpc.aio.insecure_channel(f"unix:{socket_name(path)}", options=self._options)
        elif self._credentials is None:
            channel = grpc.aio.insecure_channel(grpc_target(address), options=self._options)
        else:
            channel = grpc.aio.secure_channel(grpc_target(address), self._credentials.current, self._options)
        PROCESS.connected(channel)
        return channel
