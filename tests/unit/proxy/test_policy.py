"""What a gateway lets its callers ask for."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from kvraft.client.errors import PermissionDenied, ResourceExhausted
from kvraft.proxy.backend import Backend
from kvraft.proxy.policy import Policy, read_policy
from tests.docs.blocks import ROOT, blocks_of


def test_a_caller_is_admitted_as_the_policy_says() -> None:
    async def story() -> None:
        policy = Policy(methods=("Get", "Watch"), requests_per_second=1, streams_max=1)
        backend = Backend("127.0.0.1:1", None, 1.0, policy)
        with pytest.raises(PermissionDenied, match="does not serve Put"):
            await backend.caller("ann", "Put")
        ann = await backend.caller("ann", "Get")
        with ann.waiting(), pytest.raises(ResourceExhausted, match="1 streams"), ann.waiting():
            pass
        await backend.caller("ann", "Get")  # a bucket may be left with less than nothing, once
        with pytest.raises(ResourceExhausted) as refused:
            await backend.caller("ann", "Get")
        assert refused.value.reason == "RATE_LIMITED"
        await backend.caller("ann", "")
        await backend.caller("bob", "Get")
        await backend.close()

    asyncio.run(story())


@pytest.mark.parametrize(
    ("text", "token", "expected"), [("", "ann", 100), ("", "", 150), ("streams_max = 100", "", 100)]
)
def test_only_an_explicit_stream_limit_counts_all_anonymous_callers_as_one(
    tmp_path: Path, text: str, token: str, expected: int
) -> None:
    async def story() -> None:
        (path := tmp_path / "policy.toml").write_text(text)
        backend = Backend("127.0.0.1:1", None, 1.0, read_policy(path))
        for _ in range(2):
            caller, count = await backend.caller(token), 0
            with ExitStack() as streams, suppress(ResourceExhausted):
                while count < 150:
                    streams.enter_context(caller.connected(count))
                    count += 1
            assert count == expected
            backend.follow(read_policy(path))
        await backend.close()

    asyncio.run(story())


def test_documented_policy_file_is_parsed(tmp_path: Path) -> None:
    path = tmp_path / "policy.toml"
    (example,) = [
        block.code
        for block in blocks_of(ROOT / "docs" / "operating" / "gateway.md")
        if block.language == "toml"
    ]
    path.write_text(example)
    assert read_policy(path) == Policy(
        methods=("SendMessage", "PullMessages", "AcknowledgeMessages"),
        requests_per_second=50,
        streams_max=5,
        request_bytes_max=65_536,
    )


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("method = []", "line 1: method is an unknown key"),
        ('methods = ["Fetch"]', "line 1: methods: item 1 is not the name of an RPC"),
        ("methods = [1]", "methods must be a list"),
        ("streams_max = -1", "streams_max must be an integer from 0"),
        ("requests_per_second = 0", "requests_per_second must be an integer from 1"),
        ("streams_max = true", "streams_max must be an integer"),
        ("streams_max", "Expected '='"),
    ],
)
def test_invalid_policy_is_reported(tmp_path: Path, text: str, problem: str) -> None:
    path = tmp_path / "policy.toml"
    path.write_text(text)
    with pytest.raises(ValueError, match=problem):
        read_policy(path)


@pytest.mark.parametrize("policy", [Policy(methods=("Get", "BatchCall")), Policy(requests_per_second=2)])
def test_policy_applies_to_calls_inside_a_batch(policy: Policy) -> None:
    Policy().allowance().take("BatchCall")
    with pytest.raises(PermissionDenied):
        policy.allowance().take("BatchCall")


@pytest.mark.parametrize(
    ("methods", "warning"),
    [
        (["Pipeline", "Watch"], "every call in it is refused"),
        (["Pipeline", "Get"], ""),
        (["Get"], ""),
    ],
)
def test_the_effect_on_pipelines_is_logged(tmp_path: Path, methods: list[str], warning: str) -> None:
    path = tmp_path / "policy.toml"
    path.write_text(f"methods = {methods}")
    with capture_logs() as logs:
        policy = read_policy(path)
    assert [warning in each["event"] for each in logs] == ([True] if warning else [])
    with pytest.raises(PermissionDenied):
        policy.allowance().take("Put")
