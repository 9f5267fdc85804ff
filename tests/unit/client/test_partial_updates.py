"""An update that keeps some settings does not undo a change that is made between its read and its write."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from kvraft.client import Client, InvalidArgument, NotFound
from kvraft.client.users import keep
from kvraft.client.wire.failover import Failover
from kvraft.machine import features
from tests.support.fakes.one_node import one_node
from tests.unit.rpc.auth.test_end_users import AUDIENCE, ISSUER, PUBLIC

Step = Callable[[Client], Awaitable[Any]]
Race = Callable[..., Any]


@pytest.fixture
def race(monkeypatch: pytest.MonkeyPatch) -> Race:
    """Runs `interrupt` after the first read of `update`, and returns the result of `read`."""
    call, pending = Failover.call, list[Callable[[], Awaitable[Any]]]()

    async def call_and_interrupt(*arguments: Any, **options: Any) -> Any:
        response = await call(*arguments, **options)
        if pending:
            await pending.pop()()
        return response

    async def story(*, create: Step, update: Step, interrupt: Step, read: Step) -> Any:
        async with one_node() as served, Client(served.endpoints) as client:
            served.node.lead()
            await create(client)
            pending.append(lambda: interrupt(client))
            await update(client)
            return await read(client)

    monkeypatch.setattr(Failover, "call", call_and_interrupt)
    return lambda **steps: asyncio.run(story(**steps))


def trust(client: Client) -> Awaitable[Any]:
    return client.auth.update_issuer(ISSUER, json.dumps({"keys": [PUBLIC]}), audience=AUDIENCE)


@pytest.mark.parametrize(
    "revoke",
    [
        lambda client: client.auth.update_principal("ops", []),
        lambda client: client.auth.delete_principal("ops"),
    ],
    ids=["roles removed", "deleted"],
)
def test_a_new_rate_limit_restores_no_role(race: Race, revoke: Step) -> None:
    (principal,) = race(
        create=lambda client: client.auth.update_principal("ops", ["admin"]),
        update=lambda client: client.auth.update_principal("ops", operations_per_second=5),
        interrupt=revoke,
        read=lambda client: client.auth.get(),
    ).principals
    assert (principal.roles, principal.operations_per_second) == ((), 5)


def test_a_new_rate_limit_keeps_a_required_claim(race: Race) -> None:
    (issuer,) = race(
        create=trust,
        update=lambda client: client.auth.update_issuer(ISSUER, operations_per_second=5),
        interrupt=lambda client: client.auth.update_issuer(ISSUER, required_claims=["aal=aal2"]),
        read=lambda client: client.auth.get(),
    ).issuers
    assert (issuer.required_claims, issuer.operations_per_second) == (("aal=aal2",), 5)


def test_a_new_rate_limit_restores_no_deleted_issuer(race: Race) -> None:
    with pytest.raises(InvalidArgument, match="audience"):
        race(
            create=trust,
            update=lambda client: client.auth.update_issuer(ISSUER, operations_per_second=5),
            interrupt=lambda client: client.auth.delete_issuer(ISSUER),
            read=lambda client: client.auth.get(),
        )


def test_a_new_age_limit_restores_no_payloads(race: Race) -> None:
    (status,) = race(
        create=lambda client: client.changes.subscribe("search", include_payloads=True),
        update=lambda client: client.changes.subscribe("search", max_age_s=60),
        interrupt=lambda client: client.changes.subscribe("search", include_payloads=False),
        read=lambda client: client.changes.subscriptions(),
    ).subscriptions
    assert (status.subscription.include_payloads, status.subscription.max_age_s) == (False, 60)


@pytest.mark.parametrize(
    "set_limit",
    [
        lambda client, limit: client.auth.update_principal("ops", operations_per_second=limit),
        lambda client, limit: client.changes.subscribe("search", max_age_s=limit),
    ],
    ids=["principal", "subscription"],
)
def test_the_last_conflict_is_reported_as_one(
    race: Race, set_limit: Callable[[Client, int], Awaitable[Any]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keep, "_BACKOFFS_S", ())
    with pytest.raises(NotFound, match="has changed since it was read") as raised:
        race(
            create=lambda client: set_limit(client, 60),
            update=lambda client: set_limit(client, 70),
            interrupt=lambda client: set_limit(client, 80),
            read=lambda client: client.auth.get(),
        )
    assert "create it" not in str(raised.value).lower()


def test_updates_work_before_finalization() -> None:
    async def story() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            served.node.lead()
            served.node.machine_level = served.node.told.feature_level = features.SERVED
            await client.auth.update_principal("ops", ["admin"])
            await client.auth.update_principal("ops", operations_per_second=5)
            assert (await client.auth.get()).principals[0].roles == ("admin",)
            await client.changes.subscribe("search", include_payloads=True)
            assert (await client.changes.subscribe("search", max_age_s=60)).subscription.include_payloads

    asyncio.run(story())
