"""Connecting devices on gateway leases, through a node."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts.sessions import of_lease
from kvraft.rpc.devices import sessions
from kvraft.v1 import session_pb2
from tests.unit.rpc.conftest import Service

LEASE = sessions.lease_of(b"k" * 32)


def connect(service: Service, **changes: Any) -> session_pb2.Session:
    hello: dict[str, Any] = {
        "user_id": "alice",
        "device_id": "phone",
        "label": "Phone",
        "info": b"web",
        "lease_id": LEASE,
        "gateway_address": "gateway-1",
        "may_register": True,
        "take_over": True,
    }
    return service.runner.run(sessions.connect(service.node, **hello | changes))


def refusal(service: Service, **changes: Any) -> RequestError:
    with pytest.raises(RequestError) as refused:
        connect(service, **changes)
    return refused.value


def test_a_lease_id_depends_on_the_key_and_is_exact_in_json() -> None:
    lease_ids = {sessions.lease_of(bytes([number]) * 32) for number in range(100)}

    assert len(lease_ids) == 100
    assert all(0 < lease_id < 2**53 for lease_id in lease_ids)
    assert sessions.lease_of(b"k" * 32) == LEASE


def test_connecting_opens_a_session_on_a_lease_that_can_then_be_renewed(service: Service) -> None:
    assert not service.runner.run(sessions.renew(service.node, LEASE))

    session = connect(service)

    assert (session.lease_id, session.gateway_address, session.info) == (LEASE, "gateway-1", b"web")
    assert list(of_lease(service.node.state, LEASE)) == [("alice", "phone")]
    assert service.runner.run(sessions.renew(service.node, LEASE))
    assert refusal(service, take_over=False).reason is Reason.SESSION_OPEN
    assert refusal(service, device_id="watch", may_register=False).reason is Reason.DEVICE_NOT_FOUND
    assert connect(service, may_register=False).epoch > session.epoch


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("user_id", ""),
        ("user_id", "ali\u200bce"),
        ("device_id", "a\0b"),
        ("device_id", "pho\u202ene"),
        ("label", "x" * 65),
        ("info", b"x" * 1_025),
        ("gateway_address", "x" * 256),
    ],
)
def test_an_invalid_field_is_named(service: Service, field: str, value: object) -> None:
    error = refusal(service, **{field: value})

    assert (error.reason, error.field) == (Reason.INVALID_ARGUMENT, f"hello.{field}")
    assert list(of_lease(service.node.state, LEASE)) == []


def test_a_registered_device_connects_while_the_disk_is_full(service: Service) -> None:
    first = connect(service)
    service.node.is_full = True

    assert connect(service).epoch > first.epoch
    assert service.runner.run(sessions.renew(service.node, LEASE))
    assert refusal(service, device_id="watch").reason is Reason.NO_SPACE
