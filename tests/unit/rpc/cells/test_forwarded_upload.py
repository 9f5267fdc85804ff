"""An upload of contacts is the only unary write that is forwarded as a call."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.operations import rpcs
from kvraft.api.reasons import Reason
from kvraft.rpc.cells.proxy import Forwarded
from kvraft.rpc.cells.router import Forwarding
from kvraft.v1.contact_pb2 import UploadContactsRequest


class LostTunnel:
    async def read(self) -> None:
        raise RequestError.of(Reason.NO_LEADER, "the call to cell 1 ended early")


def test_the_outcome_is_unknown_if_the_other_cell_is_lost() -> None:
    method = rpcs()["/kvraft.v1.ContactService/UploadContacts"]
    proxy = SimpleNamespace(open=lambda *_, **__: nullcontext(Forwarded(LostTunnel(), method, None)))
    forwarding = Forwarding(SimpleNamespace(proxy=proxy), method, UploadContactsRequest(user_id="ann"), None)
    with pytest.raises(RequestError) as error:
        asyncio.run(forwarding.run(1, needs_leader=False))
    assert error.value.applied == "unknown"
