"""Which replies, silent messages and system messages are valid."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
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
