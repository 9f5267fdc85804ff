"""Which replies, silent messages and system messages are valid."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.users.messages import message_requests
from tests.unit.rpc.users.delivery.test_message_service import message, request


@pytest.mark.parametrize(
    ("fields", "options", "field"),
    [
        ({"silent": True}, {"keep_history": True}, "keep_history"),
        ({"system": True}, {}, "message.system"),
        ({"scope_group_id": "g"}, {}, "message.scope_group_id"),
        ({"silent": True, "scope_group_id": "g", "group_id": "g"}, {}, "message.scope_group_id"),
        ({"silent": True, "scope_group_id": "g" * 65}, {}, "message.scope_group_id"),
        ({"silent": True, "scope_group_id": "g"}, {"ephemeral": True}, "message.scope_group_id"),
        ({"silent": True, "scope_group_id": "g"}, {"deliver_time": {}}, "message.scope_group_id"),
    ],
)
def test_invalid_message_role_is_refused(fields: Any, options: Any, field: str) -> None:
    with pytest.raises(RequestError) as failed:
        message_requests.check_send(request(message=message(**fields), **options))
    assert (failed.value.reason, failed.value.field) == (Reason.INVALID_ARGUMENT, field)


@pytest.mark.parametrize(
    "fields", [{"reply_to_revision": 1}, {"silent": True}, {"system": True, "group_id": "g"}]
)
def test_a_role_needs_feature_level_4(fields: Any) -> None:
    asked, token = request(message=message(**fields)), CALL.set(SimpleNamespace(level=lambda: 3))  # type: ignore[arg-type]
    try:
        assert message_requests.plain_command(asked) is None
        with pytest.raises(RequestError, match=f"message.{next(iter(fields))}") as failed:
            message_requests.check_send(asked)
    finally:
        CALL.reset(token)
    assert failed.value.reason is Reason.FEATURE_LEVEL
    assert (message_requests.plain_command(asked) is not None) == ("reply_to_revision" in fields)
