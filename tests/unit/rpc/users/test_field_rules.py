"""Requests that are checked by what the contract says of their fields."""

from __future__ import annotations

import pytest
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.rpc.users.field_rules import MissingRuleError, check_of
from kvraft.v1 import contact_pb2, group_pb2


@pytest.mark.parametrize(
    ("request_", "refusal"),
    [
        (contact_pb2.DeleteContactRequest(user_id="u"), "contact_id has 0 bytes; 1 to 64 are allowed"),
        (
            contact_pb2.DeleteContactRequest(user_id="u", contact_id="c", etag="9" * 21),
            "etag has 21 bytes; at most 20 are allowed",
        ),
        (group_pb2.DeleteGroupRequest(group_id="g", actor_id="\n"), "actor_id has a control character"),
        (
            group_pb2.SetGroupMemberRoleRequest(group_id="g", user_id="u", role=9),  # type: ignore[arg-type]
            "role has unknown value 9",
        ),
    ],
)
def test_a_field_that_breaks_its_rule_is_named(request_: Message, refusal: str) -> None:
    with pytest.raises(RequestError, match=f"^{refusal}$"):
        check_of(type(request_))(request_)


def test_what_keeps_them_passes() -> None:
    check_of(group_pb2.DeleteGroupRequest)(group_pb2.DeleteGroupRequest(group_id="g", etag="7"))


def test_a_field_that_could_hold_anything_wants_a_rule_before_anything_is_served() -> None:
    with pytest.raises(MissingRuleError, match=r"UpdateContactRequest\.update"):
        check_of(contact_pb2.UpdateContactRequest)
