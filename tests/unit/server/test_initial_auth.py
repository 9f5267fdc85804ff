"""`initial_auth_file` is applied once, and whole or not at all."""

from __future__ import annotations

import asyncio
import base64
import json
import time
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.commands.init.secrets import generate
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys, quotas
from kvraft.rpc.admission.calls import Calls
from kvraft.rpc.auth.auth_alarms import AuthAlarms
from kvraft.rpc.auth.authentication import Authority
from kvraft.server import initial_auth
from kvraft.v1.auth_pb2 import Issuer
from kvraft.v1.cluster_pb2 import ALARM_KIND_AUTH_DISABLED, StatusRequest
from tests.unit.rpc.auth.test_authentication import Caller
from tests.unit.rpc.fake_node import FakeNode
from tests.unit.rpc.secured_port import LaggingNode

SECRETS = generate(timedelta(days=1), None)
COMMANDS = initial_auth.commands_of(SECRETS.initial_auth)
ABSENCE = {"absent_after": "7d"}


def new_leader(*, days_later: int = 0, level: int = features.LATEST) -> LaggingNode:
    node = LaggingNode()
    node.wall_ms, node.told.feature_level = int(time.time() + days_later * 86_400) * 1_000, level
    node.roster.configuration = replace(node.members, level=level)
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


def test_a_partly_applied_file_neither_reveals_the_status_nor_raises_an_alarm() -> None:
    async def story() -> None:
        leader, follower = new_leader(), LaggingNode()
        await initial_auth.apply(leader, COMMANDS)
        groups = [{"commands": [leader.log[-1][0]]}]
        entry = CommandBatch(version=BATCH_VERSION, time_ms=leader.wall_ms, groups=groups).SerializeToString()
        authority = Authority(follower, is_required=True, expects_auth=True)
        alarms, partial_states = AuthAlarms(follower, authority), 0

        async def ask_for_status() -> None:
            await authority.authenticate(Calls().enter(Caller()), operations()[StatusRequest])

        follower.machine.allowance, follower.is_amid_entry = 0, True
        for _ in follower.machine.apply(entry, 1, features.LATEST):
            if follower.state.get(keys.AUTH) and not rbac.is_enabled(follower.state):
                partial_states += 1
                with pytest.raises(RequestError, match="auth is not enabled"):
                    await ask_for_status()
                assert not list(alarms.find())
        assert partial_states
        authority.poll(set())  # a busy node is already within the next entry
        assert alarms.poll()

        # An operator who disables auth later always gets the status.
        follower.do(disable_auth={})
        await ask_for_status()
        assert ALARM_KIND_AUTH_DISABLED in [each.kind for each in alarms.find()]
        authority = Authority(follower, is_required=True, expects_auth=True)  # after a restart
        await ask_for_status()

    asyncio.run(story())


def test_a_file_with_expired_tokens_can_still_be_corrected() -> None:
    async def story() -> None:
        node = new_leader(days_later=2)
        with capture_logs() as lines:
            await initial_auth.apply(node, COMMANDS)
        assert "the token of root expires at" in lines[-1]["problem"]
        assert node.state.get(keys.AUTH) is None

    asyncio.run(story())


def token(principal: str, number: int, **fields: str) -> dict[str, str]:
    digest = base64.b64encode(number.to_bytes(32, "little")).decode()
    return SECRETS.initial_auth["tokens"][0] | {"principal": principal, "sha256": digest, **fields}


def services(count: int) -> dict[str, list]:
    return {
        "principals": [{"name": f"s{each}", "roles": ["service"]} for each in range(count)],
        "tokens": [token(f"s{each}", each) for each in range(count)],
    }


def extended(**sections: list) -> dict[str, list]:
    base = SECRETS.initial_auth
    return base | {name: [*base[name], *added] for name, added in sections.items()}


@pytest.mark.parametrize(
    ("sections", "problem"),
    [
        (services(350), "too large for one log entry"),
        ({"tokens": [token("root", each) for each in range(4)]}, "of 'root' would be refused: .*limit of 4"),
        ({"tokens": [token("root", 1), token("chat-service", 1)]}, "sha256 AQA.* occurs twice"),
        ({"tokens": [token("root", 1, expire_time="2999-01-01T00:00:00Z")]}, "within the next 366 days"),
        ({"tokens": [token("root", 1, expire_time="2030-01-01")]}, "token number 3: .*a time and a zone"),
        ({"principals": [{"name": "chat-service", "roles": ["viewer"]}]}, "'chat-service' occurs twice"),
        (
            {"roles": [SECRETS.initial_auth["roles"][0] | {"name": f"r{each}"} for each in range(100)]},
            "'r99' would be refused: .*limit of 100",
        ),
    ],
)
def test_a_file_that_would_be_applied_in_part_is_refused(sections: dict[str, list], problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        initial_auth.commands_of(extended(**sections))


@pytest.mark.parametrize("period", ["soon", "31d", "5ms", "-1d", "9" * 30, None, []])
def test_an_invalid_period_of_absence_is_refused(period: object) -> None:
    with pytest.raises(ValueError, match="invalid absent_after"):
        initial_auth.commands_of(SECRETS.initial_auth | {"absent_after": period})


def test_the_usual_spellings_of_digests_times_and_key_sets_are_understood() -> None:
    document = generate(timedelta(days=1), {"name": "login", "audience": "chat"}).initial_auth
    expected = initial_auth.commands_of(document)
    for each in document["tokens"]:
        each["sha256"] = base64.b64decode(each["sha256"]).hex()
        each["expire_time"] = each["expire_time"].replace("T", " ").replace("+00:00", "+0000")
    document["issuers"][0]["jwks"] = json.loads(document["issuers"][0]["jwks"])
    assert initial_auth.commands_of(document) == expected


@pytest.mark.parametrize("level", [features.SERVED, features.LATEST])
def test_a_large_file_is_applied_whole_without_finalizing_an_upgrade(level: int) -> None:
    async def story() -> None:
        node = new_leader(level=level)
        await asyncio.wait_for(
            initial_auth.apply(node, initial_auth.commands_of(extended(**services(250)) | ABSENCE)), 60
        )
        assert (rbac.is_enabled(node.state), len(list(node.state.scan(*keys.TOKENS)))) == (True, 252)
        assert quotas.absent_after_ms(node.state) == 7 * 86_400_000

    asyncio.run(story())


def test_the_file_waits_for_the_finalization_of_an_old_cluster() -> None:
    async def story() -> None:
        node = new_leader(level=7)
        commands = initial_auth.commands_of(generate(timedelta(days=1), None).initial_auth)
        applying = asyncio.create_task(initial_auth.apply(node, commands))
        await asyncio.sleep(2 * initial_auth.POLL_S)
        assert node.state.get(keys.AUTH) is None
        node.told.feature_level = features.LATEST
        await applying
        assert rbac.is_enabled(node.state)

    asyncio.run(story())


def test_an_administrator_with_a_certificate_needs_no_token() -> None:
    document = {"principals": [{"name": "root", "roles": ["admin"]}, {"name": "app", "roles": ["service"]}]}
    for others in (
        {},
        {"admin_certificate": "app"},
        {"admin_certificate": "nobody"},
        {"admin_certificate": 1},
    ):
        with pytest.raises(ValueError, match=r"admin_certificate|'nobody' is not defined"):
            initial_auth.commands_of(document | others)
    node = new_leader()
    asyncio.run(initial_auth.apply(node, initial_auth.commands_of(document | {"admin_certificate": "root"})))
    assert (rbac.is_enabled(node.state), list(node.state.scan(*keys.TOKENS))) == (True, [])


def test_a_cluster_with_users_gets_auth_but_no_policy_that_deletes_their_data() -> None:
    node = new_leader()
    node.do(register_device={"user_id": "ann", "device_id": "phone"})
    with capture_logs() as lines:
        asyncio.run(initial_auth.apply(node, initial_auth.commands_of(SECRETS.initial_auth | ABSENCE)))
    assert (rbac.is_enabled(node.state), quotas.absent_after_ms(node.state)) == (True, 0)
    assert "kvctl quota set --absent-after" in lines[0]["error"]


def config_with(file: Path, **flags: str) -> ServerConfig:
    flags |= {"node_id": "1", "cluster_name": "chat", "initial_members": "1=127.0.0.1:7001,127.0.0.1:7002"}
    flags |= {"data_dir": str(file.parent / "data"), "initial_auth_file": str(file)}
    return reader.load(ServerConfig, None, {}, flags)


def test_an_empty_node_whose_file_was_removed_starts_closed(tmp_path: Path) -> None:
    config, node = config_with(tmp_path / "removed.json"), new_leader()
    (warning,) = initial_auth.check(config)
    assert "removed.json does not exist" in warning
    asyncio.run(initial_auth.run(node, config))
    assert config.require_auth
    assert not rbac.is_enabled(node.state)


@pytest.mark.parametrize(("given", "rate"), [({}, 100), ({"operations_per_second": 0}, 0)])
def test_an_issuer_is_unlimited_only_if_the_file_says_so(given: dict[str, int], rate: int) -> None:
    document, node = (
        generate(timedelta(days=1), {"name": "a", "audience": "b"} | given).initial_auth,
        new_leader(),
    )
    asyncio.run(initial_auth.apply(node, initial_auth.commands_of(document)))
    assert [each.operations_per_second for each in rbac.rows(node.state, keys.ISSUERS, Issuer)] == [rate]


class Follower(LaggingNode):
    knows_all_committed = False


@pytest.mark.parametrize("has_joined", [False, True])
def test_only_an_initial_member_applies_the_file_as_a_follower(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_joined: bool
) -> None:
    monkeypatch.setattr(initial_auth, "LEADER_FIRST_S", initial_auth.POLL_S)
    (file := tmp_path / "auth.json").write_text(json.dumps(SECRETS.initial_auth))
    node, config = new_leader(), replace(config_with(file), join=object() if has_joined else None)
    node.__class__ = Follower
    with suppress(TimeoutError):
        asyncio.run(asyncio.wait_for(initial_auth.run(node, config), 0.3 if has_joined else 30))
    assert rbac.is_enabled(node.state) is not has_joined
