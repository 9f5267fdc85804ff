"""A member of the cluster, by its ID, host or address."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence

import click

from kvctl import library
from kvctl.arguments.parameters import POSITIVE
from kvctl.failure import refuse
from kvraft.config.values import Kind

_NAME = re.compile(r"[\w\[:][\w.:\[\]%-]*")


def _read_member(text: str) -> int | str:
    """Returns an ID, or else the text for `find_member`."""
    try:
        number = int(text)
    except ValueError:
        if not _NAME.fullmatch(text):
            raise
        return text
    return POSITIVE.convert(number, None, None)


MEMBER = Kind("an ID, a host or HOST:PORT", "MEMBER", _read_member)


def find_member(members: Sequence[library.Member], name: str) -> int:
    """Returns the ID of the only member with this address or host, or else whose host begins with these DNS
    labels. Raises Failure, UsageError."""
    wanted = _normalized(name)
    exact, abbreviated = set[int](), set[int]()
    for member in members:
        for address in filter(None, (member.client_address, member.peer_address)):
            host = _normalized(address.rpartition(":")[0])
            if name.lower() == address.lower() or wanted == host:
                exact.add(member.id)
            elif host.startswith(f"{wanted}.") and not _is_ip_address(host):
                abbreviated.add(member.id)
    found = sorted(exact or abbreviated)
    if not found:
        refuse(f"no member has the host or address {name}; members: {describe(members)}", "NODE_NOT_FOUND")
    if len(found) > 1:
        several = describe([each for each in members if each.id in found])
        raise click.UsageError(f"{name} matches several members: {several}; use an ID or HOST:PORT")
    return found[0]


def describe(members: Sequence[library.Member]) -> str:
    """Returns the members' IDs and client addresses."""
    return ", ".join(f"{each.id} ({each.client_address})".removesuffix(" ()") for each in members)


def _normalized(host: str) -> str:
    host = host.strip("[]").removesuffix(".").lower()
    return str(ipaddress.ip_address(host)) if _is_ip_address(host) else host


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
