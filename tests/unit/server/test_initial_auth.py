"""`initial_auth_file` is applied once, and whole or not at all."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from datetime import timedelta

import pytest
from structlog.testing import capture_logs

from kvraft.api.errors import RequestError
from kvraft.commands.init.secrets import generate
from kvraft.machine import features
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.server import initial_auth
from tests.unit.rpc.fake_node import FakeNode
from tests.unit.rpc.secured_port import LaggingNode

SECRETS = generate(timedelta(days=1), None)
COMMANDS = initial_auth.commands_of(SECRETS.initial_auth)


def new_leader(*, days_later: int = 0) -> LaggingNode:
    node = LaggingNode()
    node.wall_ms, node.told.feature_level = int(time.time() + days_later * 86_400) * 1_000, features.LATEST
    node.roster.configuration = replace(node.members, level=features.LATEST)
    node.lead()
    return node


def test_neither_a_restart_nor_a_delayed_copy_restores_a_revoked_token() -> None:
    async def story() -> None:
        node = new_leader()
        await initial_auth.apply(node, COMMANDS)
        (entry, _), token = node.log[-1], rbac.find_token(node.state, SECRETS.tokens["service"])
        node.do(delete_token={"token_id": token.token_id})
        await initial_auth.apply(node, COMMANDS)
        with pytest.raises(RequestError) as refused:
            await FakeNode.write(node, entry, grows_state=False)
        assert refused.value.reason.name == "CALLER_CHANGED"
        assert rbac.find_token(node.state, SECRETS.tokens["service"]) is None

    asyncio.run(story())


def test_a_file_with_expired_tokens_can_still_be_corrected() -> None:
    async def story() -> None:
        node = new_leader(days_later=2)
        with capture_logs() as lines:
            await initial_auth.apply(node, COMMANDS)
        assert "the token of root expires at" in lines[-1]["problem"]
        assert node.state.get(keys.AUTH) is None

    asyncio.run(story())
