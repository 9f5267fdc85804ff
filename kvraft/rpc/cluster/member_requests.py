"""Validation of membership changes. Each check raises RequestError, which names the field."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.api.addresses import parse_address
from kvraft.node.health import leader_transfers
from kvraft.rpc.core.rules import invalid
from kvraft.v1 import cluster_pb2

LABEL_BYTES_MAX = 64


def check_add(request: cluster_pb2.AddMemberRequest) -> None:
    """Checks an AddMember."""
    _check_address("client_address", request.client_address)
    _check_address("peer_address", request.peer_address)
    if request.client_address == request.peer_address:
        raise invalid("peer_address", "must differ from client_address")
    _check_labels(request.labels)


def check_update(request: cluster_pb2.UpdateMemberRequest) -> None:
    """Checks an UpdateMember. An empty address is left unchanged."""
    check_member_id(request.member_id)
    for field in ("client_address", "peer_address"):
        address = getattr(request, field)
        if address:
            _check_address(field, address)
    if request.labels and not request.set_labels:
        raise invalid("set_labels", "must be true when `labels` is set")
    _check_labels(request.labels)


def check_member_id(member_id: int) -> None:
    """Raises RequestError if a member ID is missing."""
    if not member_id:
        raise invalid("member_id", "must not be 0")


def _check_address(field: str, address: str) -> None:
    try:
        parse_address(address)
    except ValueError as error:
        raise invalid(field, f"is invalid: {error}") from None


def _check_labels(labels: Mapping[str, str]) -> None:
    for text in (*labels, *labels.values()):
        if not (text.isprintable() and 1 <= len(text.encode()) <= LABEL_BYTES_MAX):
            raise invalid(
                "labels",
                f"contains {text[:LABEL_BYTES_MAX]!r}; names and values must be 1 to "
                f"{LABEL_BYTES_MAX} bytes of printable text",
            )
    priority = labels.get(leader_transfers.LABEL, "0")
    if not (priority.isascii() and priority.isdecimal()):
        raise invalid("labels", f"has priority {priority!r}; it must be a non-negative integer")
