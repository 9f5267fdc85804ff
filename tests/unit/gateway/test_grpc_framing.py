"""A gateway's gRPC follows the protocol's specification, and its statuses fit a default client."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.client.errors import InvalidArgument
from kvraft.gateway.grpc_frames import timeout_s, trailers_of

CLIENT_METADATA_BYTES_MAX = 8 << 10
"""The default of gRPC's implementations, which count 32 bytes more for each field."""


@pytest.mark.parametrize(("text", "seconds"), [(b"2S", 2), (b"1500m", 1.5), (b"2000000000n", 2)])
def test_a_timeout_is_read_as_by_a_node(text: bytes, seconds: float) -> None:
    assert timeout_s({b"grpc-timeout": text}) == pytest.approx(seconds)


@pytest.mark.parametrize(
    "text", [b"", b"5", b"5s", b"-5S", b"1.5S", b"9" * 5_000 + b"S"], ids=lambda x: x[:5]
)
def test_a_malformed_timeout_is_refused(text: bytes) -> None:
    with pytest.raises(InvalidArgument, match="grpc-timeout"):
        timeout_s({b"grpc-timeout": text})


def test_a_status_message_has_no_whitespace_at_its_ends() -> None:
    """HTTP/2 forbids that in a field's value."""
    trailers = dict(trailers_of(RequestError(Reason.INVALID_ARGUMENT, " 100% é ")))
    assert trailers[b"grpc-message"] == b"100%25 %C3%A9"


@pytest.mark.parametrize("text", ["x" * 9_000, "😀" * 600], ids=["ASCII", "emoji"])
def test_a_long_status_keeps_its_ends_within_the_limit_of_clients(text: str) -> None:
    """A client replaces larger trailers with its own error, which lacks the reason and the outcome."""
    trailers = trailers_of(
        RequestError(Reason.INVALID_ARGUMENT, f"the {text}; nothing was applied", field=text)
    )
    assert sum(len(name) + len(value) + 32 for name, value in trailers) < CLIENT_METADATA_BYTES_MAX
    assert dict(trailers)[b"grpc-message"].startswith(b"the ")
    assert dict(trailers)[b"grpc-message"].endswith(b"; nothing was applied")
