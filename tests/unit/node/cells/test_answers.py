"""Errors between cells."""

from __future__ import annotations

import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import CellReply
from kvraft.node.cells import answers


@pytest.mark.parametrize(
    "error",
    [errors.no_space(7), RequestError.of(Reason.FEATURE_LEVEL, field=""), errors.outcome_unknown("lost")],
    ids=["metadata", "field", "neither"],
)
def test_an_error_keeps_its_details(error: RequestError) -> None:
    answers.fill_error(reply := CellReply(), error)
    assert vars(answers.error_of(reply)) == vars(error)
