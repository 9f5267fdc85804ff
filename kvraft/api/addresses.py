"""Parsing, validating and binding host:port addresses."""

from __future__ import annotations

import ipaddress
import os
import re
import socket
import sys
from dataclasses import dataclass
from pathlib import Path

READER_ADDRESS = "kvraft:sse"
"""The `gateway_address` of the session of a device that reads over SSE."""
_PLAIN_SOCKET_PATH = re.compile(r"[\w./+@=,:-]{1,103}", re.ASCII)
"""Within every system's limit, and without the characters that gRPC would read as parts of a URI."""
_SOCKET_DIRECTORIES: dict[Path, int] = {}
"""Descriptors, which must stay open for as long as a socket's name may be used."""


class AddressError(Exception):
    """An address cannot be bound."""


@dataclass(frozen=True, slots=True)
class MemberAddresses:
    """A member's advertised addresses, as host:port."""

    client_address: str
    peer_address: str


def parse_address(text: str) -> tuple[str, int]:
    """Host and port of "host:port" or "[IPv6]:port". Raises ValueError."""
    match = re.fullmatch(r"(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+)):([0-9]{1,5})", text)
    if match is None or not 1 <= int(match[3]) <= 65_535:
        raise ValueError(f"{text!r} is not host:port")
    host = match[1] or match[2]
    try:
        if match[1] is not None:
            ipaddress.IPv6Address(host)
        elif re.fullmatch(r"[0-9.]+", host):
            ipaddress.IPv4Address(host)
    except ValueError as error:
        raise ValueError(f"{text!r} is not host:port: {error}") from None
    return host, int(match[3])


def grpc_target(address: str) -> str:
    """Returns gRPC's name of "host:port". It would take a host such as `dns` or `unix` for a scheme."""
    return f"dns:///{address}"


def is_loopback(address: str) -> bool:
    """Whether only this machine can reach a (valid) address."""
    return is_loopback_host(parse_address(address)[0])


def is_loopback_host(host: str) -> bool:
    """Whether a host name or IP address refers to the loopback interface."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def check_address(address: str) -> None:
    """Binds a (valid) address and releases it. Raises AddressError."""
    listen(address).close()


def socket_name(path: Path) -> str:
    """Returns a name with which to bind or connect to a Unix socket. A path may have only about 100 bytes, so
    on Linux a descriptor stands in for the directory of a longer one."""
    if _PLAIN_SOCKET_PATH.fullmatch(str(path)) or sys.platform != "linux":
        return str(path)
    try:
        opened = os.open(path.parent, os.O_PATH | os.O_DIRECTORY)
    except OSError:
        return str(path)  # using it reports the error
    descriptor = _SOCKET_DIRECTORIES.setdefault(path.parent, opened)
    if descriptor != opened:  # the directory may have been replaced
        os.dup2(opened, descriptor, inheritable=False)
        os.close(opened)
    return f"/proc/self/fd/{descriptor}/{path.name}"


def check_socket(path: Path) -> None:
    """Checks that a Unix socket can be created, removing any stale one. Raises AddressError."""
    try:
        if path.is_socket():
            path.unlink()
        with socket.socket(socket.AF_UNIX) as probe:
            probe.bind(socket_name(path))
        path.unlink()
    except OSError as error:
        raise AddressError(
            f"cannot create the local socket {path}: {error.strerror or error}. Its directory must exist "
            "and be writable by this user"
        ) from None


def listen(address: str) -> socket.socket:
    """Returns a socket that listens at a (valid) address. Raises AddressError."""
    host, port = parse_address(address)
    if host == "::" and not socket.has_dualstack_ipv6():
        host = "0.0.0.0"  # noqa: S104 - as in gRPC, the wildcard also works on a kernel without IPv6
    try:
        family, _, _, _, where = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        is_v6 = family is socket.AF_INET6
        return socket.create_server(
            where, family=family, dualstack_ipv6=is_v6 and socket.has_dualstack_ipv6()
        )
    except OSError as error:
        reason = error.strerror if isinstance(error, socket.gaierror) else os.strerror(error.errno or 0)
        raise AddressError(f"cannot listen on {address}: {reason}") from error
