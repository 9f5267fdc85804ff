"""What the console keeps of submitted forms."""

from __future__ import annotations

import asyncio
import tracemalloc
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.client import Client, OutcomeUnknown
from kvraft.console import pages, previews  # noqa: F401 - `pages` fills the table
from kvraft.console.page_request import PageRequest
from kvraft.console.previews import Preview, Previews
from kvraft.console.table import ACTIONS
from tests.support.fakes.one_node import one_node

Submit = Callable[[Preview, dict[str, str]], Awaitable[None]]


def with_console(scenario: Callable[[Client, Submit], Awaitable[None]]) -> None:
    async def run() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            stored, me = Previews(), await client.auth.who_am_i()
            session: Any = SimpleNamespace(client=client)

            async def submit(preview: Preview, form: dict[str, str]) -> None:
                async def authenticate() -> PageRequest:
                    return PageRequest(session, me, preview.target)

                name = preview.target.removeprefix("/do/").partition("?")[0]
                await stored.submit(preview, ACTIONS[name], form, authenticate)

            await scenario(client, submit)

    asyncio.run(run())


def test_a_second_click_does_not_hide_an_unknown_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    async def lose_response(*_: object, **__: object) -> None:
        raise OutcomeUnknown("the connection was lost", reason="CONNECTION_LOST")

    async def scenario(client: Client, submit: Submit) -> None:
        await client.kv.put(b"key", b"")
        preview = Preview("cookie", "/do/delete_key?key=key", {})
        await submit(preview, {})
        monkeypatch.setattr(type(client.kv), "txn", lose_response)
        click = {"confirmation": preview.confirmation}
        for _ in range(2):
            await submit(preview, click)
            assert "may have been applied" in preview.problem
        await submit(preview, {})
        assert preview.confirmation, "the user can still ask for a new preview"

    with_console(scenario)


def test_an_id_that_owns_only_keys_can_be_erased() -> None:
    async def scenario(client: Client, submit: Submit) -> None:
        await client.kv.put(b"session", b"", owner="ann")
        preview = Preview("cookie", "/do/erase_user?user=ann", {})
        await submit(preview, {})
        await submit(preview, {"confirmation": preview.confirmation, "typed": "ann"})
        assert "were erased" in preview.done
        assert (await client.kv.get(b"session", owner="ann")).kv is None

    with_console(scenario)


def test_the_erasure_of_an_unknown_id_is_no_success() -> None:
    async def scenario(_client: Client, submit: Submit) -> None:
        preview = Preview("cookie", "/do/erase_user?user=ann", {})
        await submit(preview, {})
        await submit(preview, {"confirmation": preview.confirmation, "typed": "ann"})
        assert "no such user" in preview.problem

    with_console(scenario)


@pytest.mark.parametrize("action", ["delete_key", "put_key"])
def test_previews_of_a_large_value_stay_within_the_bound(
    action: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    value_bytes = 500_000
    monkeypatch.setattr(previews, "BYTES_MAX", 2 * value_bytes)

    async def scenario(client: Client, submit: Submit) -> None:
        await client.kv.put(b"key", b"x" * value_bytes)
        tracemalloc.start()
        try:
            for _ in range(20):
                await submit(Preview("cookie", f"/do/{action}?key=key", {}), {"value": "y", "as": "text"})
            held_bytes = tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
        assert held_bytes < 5 * previews.BYTES_MAX

    with_console(scenario)
