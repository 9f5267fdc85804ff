"""Writes docs/reference/errors.md from `kvraft.api.reasons`: `make docs`."""

from __future__ import annotations

from collections.abc import Iterator

import grpc

from kvraft.api.reasons import Reason
from kvraft.client.wire.status import error_of_batch
from kvraft.v1 import pipeline_pb2
from tests.docs.blocks import ROOT

PATH = ROOT / "docs" / "reference" / "errors.md"

_HEAD = """\
# Errors

Made by `make docs` from [`kvraft/api/reasons.py`](../kvraft/api/reasons.py).

An error of a node carries `google.rpc.ErrorInfo` of domain `kvraft`. Its `reason` is the first column; its
metadata say in `applied` whether the call changed anything:

- `no`: nothing was changed, and nothing will be; repeating is safe.
- `unknown`: a write may have been applied, or may still be. A write with a `request_id` may simply be sent
  again ([exactly-once.md](exactly-once.md)); without one, read before writing again.

A read never changes anything, whatever `applied` says. `google.rpc.RetryInfo` says when to try again, where
that is known; `google.rpc.BadRequest` names the field of an `INVALID_ARGUMENT`.

A client library does by itself what the fourth column says, as far as the call may be repeated
([client-protocol.md](client-protocol.md#which-failures-to-repeat)). The Python library raises the class in
the fifth, with `error.reason` and `error.applied`. Where gRPC itself ended a call, the reason is the name of
the gRPC code. [`protos/errors.json`](../protos/errors.json) has the same for programs.

| reason | gRPC code | applied | a library | exception | what happened | what to do |
|---|---|---|---|---|---|---|
"""


def page() -> str:
    """Returns the text of docs/reference/errors.md."""
    return _HEAD + "".join(f"| {' | '.join(_cells(reason))} |\n" for reason in Reason)


def _cells(reason: Reason) -> Iterator[str]:
    yield f"`{reason.name}`"
    yield f"`{reason.code}`"
    yield "no" if reason.applied == "no" else "**unknown**"
    yield "" if reason.action == "give up" else reason.action
    yield f"`{exception_of(reason)}`"
    yield _sentence(reason.what.format(subject="N"))
    yield _sentence(reason.advice)


def exception_of(reason: Reason) -> str:
    failed = pipeline_pb2.PipelineError(
        code=grpc.StatusCode[reason.code].value[0],
        reason=reason.name,
        maybe_applied=reason.applied == "unknown",
    )
    return type(error_of_batch(failed, call="Put", writes=True, endpoint="")).__name__


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:]}." if text else ""


if __name__ == "__main__":
    PATH.write_text(page())
