"""What the gateway makes of a node's response about a complete upload."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kvraft.gateway import media_upload
from kvraft.gateway.calls import Shared
from kvraft.gateway.rest import Rest
from kvraft.proxy.policy import Policy
from kvraft.v1.media_pb2 import UploadMediaResponse


@pytest.fixture(autouse=True)
def node(monkeypatch: pytest.MonkeyPatch) -> None:
    response = UploadMediaResponse(media={"user_id": "ann", "media_id": "f"}, progress={"metadata": " flag "})
    monkeypatch.setattr(media_upload, "relay", AsyncMock(return_value=response))


def ask(verb: str, methods: tuple[str, ...] | None = None) -> tuple[int, dict[bytes, bytes], int]:
    """Returns the status, the headers and the number of further calls to the cluster."""
    policy, path, send = Policy(methods=methods), "/v1/users/ann/media/f/content", AsyncMock()
    caller = SimpleNamespace(allowance=policy.allowance(), call=AsyncMock())
    rest = Rest(
        Shared(SimpleNamespace(policy=policy, timeout_s=60.0, caller=AsyncMock(return_value=caller))), ()
    )
    scope = {"type": "http", "method": verb, "path": path, "raw_path": path.encode(), "query_string": b""}
    receive = AsyncMock(return_value={"type": "http.request"})
    asyncio.run(rest({**scope, "headers": [(b"tus-resumable", b"1.0.0")]}, receive, send))
    (start,) = send.await_args_list[0].args
    return start["status"], dict(start["headers"]), caller.call.await_count


@pytest.mark.parametrize(
    ("methods", "status", "deletions"), [(("UploadMedia",), 403, 0), (("UploadMedia", "DeleteMedia"), 204, 1)]
)
def test_a_file_is_deleted_only_if_the_policy_allows_that(methods, status: int, deletions: int) -> None:
    assert ask("DELETE", methods)[::2] == (status, deletions)


def test_metadata_from_grpc_becomes_a_valid_header() -> None:
    assert ask("HEAD")[1][b"upload-metadata"] == b"flag"
