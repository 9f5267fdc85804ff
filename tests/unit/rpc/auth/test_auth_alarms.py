"""The alarms for disabled auth and expiring tokens."""

from __future__ import annotations

import asyncio
from hashlib import sha256

import pytest

from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.rpc.admission.callers import Credentials
from kvraft.rpc.auth.auth_alarms import FIRST_ROWS_POLLS, AuthAlarms
from kvraft.rpc.auth.authentication import Authority
from kvraft.v1 import auth_pb2, cluster_pb2
from tests.unit.rpc.auth.test_end_users import ISSUER, NOW_S
from tests.unit.rpc.secured_port import LaggingNode, secured_port

DAY_S = 86_400


def test_disabled_auth_is_an_alarm_only_if_something_relies_on_it() -> None:
    async def story() -> None:
        async with secured_port() as port:
            alarms = AuthAlarms(port.node, port.port.authority)
            assert not list(alarms.find())
            assert (await port.ask("admin", cluster_pb2.StatusRequest())).auth_enabled
            port.node.do(disable_auth={})
            assert [each.kind for each in alarms.find()] == [cluster_pb2.ALARM_KIND_AUTH_DISABLED]
            assert not (await port.ask("", cluster_pb2.StatusRequest())).auth_enabled
            port.node.do(delete_issuer={"issuer": ISSUER})
            assert not list(alarms.find())
            port.port.authority.is_required = True
            assert [each.kind for each in alarms.find()] == [cluster_pb2.ALARM_KIND_AUTH_DISABLED]

    asyncio.run(story())


def test_a_new_node_raises_no_alarm_unless_its_first_auth_rows_are_overdue() -> None:
    node = LaggingNode()
    alarms = AuthAlarms(node, Authority(node, is_required=True, expects_auth=True))
    assert (list(alarms.find()), alarms.poll(), list(alarms.find())) == ([], False, [])
    assert any(alarms.poll() for _ in range(FIRST_ROWS_POLLS))
    assert [each.kind for each in alarms.find()] == [cluster_pb2.ALARM_KIND_AUTH_DISABLED]


def test_a_new_cell_names_the_command_that_gives_it_auth() -> None:
    node = LaggingNode()
    node.cells.cell_id = 1
    (alarm,) = AuthAlarms(node, Authority(node, is_required=True)).find()
    assert "`kvctl cell add`" in alarm.message
    assert "auth enable" not in alarm.message


def revoke_all(node: LaggingNode) -> None:
    for each in list(rbac.rows(node.state, keys.TOKENS, auth_pb2.Token)):
        node.do(delete_token={"token_id": each.token_id})


def test_an_expired_token_warns_only_while_it_is_presented() -> None:
    async def story() -> None:
        def warns_after(seconds: int) -> bool:
            port.node.wall_ms += seconds * 1_000
            port.node.do(register_device={"user_id": "a", "device_id": "b"})
            return any(alarms.find())

        async with secured_port() as port:
            revoke_all(port.node)
            alarms = AuthAlarms(port.node, port.port.authority)
            fields = {"sha256": sha256(b"old").digest(), "expire_time": {"seconds": NOW_S + DAY_S}}
            port.node.do(create_token={"principal": "service", **fields})
            assert not warns_after(2 * DAY_S), "although it has no successor"
            port.port.authority.permissions_of(Credentials("old"))
            assert warns_after(500)
            assert " expired at " in next(alarms.find()).message
            assert not warns_after(500)

    asyncio.run(story())


@pytest.mark.parametrize(
    ("lifetime_days", "age_days", "warns"),
    [(90, 75, False), (90, 77, True), (90, 91, False), (10, 7, False), (10, 9, True)],
)
def test_a_token_is_announced_before_it_expires(lifetime_days: int, age_days: int, warns: bool) -> None:
    async def story() -> None:
        async with secured_port() as port:
            revoke_all(port.node)
            expiry = {"seconds": NOW_S + lifetime_days * DAY_S}
            port.node.do(create_token={"principal": "service", "sha256": b"\1" * 32, "expire_time": expiry})
            port.node.wall_ms += age_days * DAY_S * 1_000
            port.node.do(register_device={"user_id": "a", "device_id": "b"})
            alarms = AuthAlarms(port.node, port.port.authority)
            found = [each.message for each in alarms.find()]
            assert any(f"token {'01' * 8} of service expires at 202" in each for each in found) == warns
            assert len(found) == warns
            port.node.do(delete_token={"token_id": "01" * 8})
            assert not list(alarms.find())
            assert alarms.next_expiry_ms() is None

    asyncio.run(story())
