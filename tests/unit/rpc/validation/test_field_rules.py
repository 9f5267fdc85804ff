"""Validation derived from the protos, and the registry of custom validators."""

from __future__ import annotations

import pytest
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.rpc.users.accounts import contact_requests
from kvraft.rpc.validation.field_rules import MissingRuleError, check_fields, check_of
from kvraft.v1 import contact_pb2, group_pb2, message_pb2, session_pb2

MarkRead = message_pb2.MarkReadRequest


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
        (MarkRead(user_id="u", through_revision=1), "conversation is not set; set `peer_id` or `group_id`"),
        (MarkRead(user_id="u", peer_id="", through_revision=1), "peer_id has 0 bytes; 1 to 64 are allowed"),
        (MarkRead(user_id="u", group_id="\n", through_revision=1), "group_id has a control character"),
        (
            MarkRead(user_id="u", peer_id="p"),
            "through_revision is 0; give the revision of the last message read",
        ),
        (
            MarkRead(user_id="u", peer_id="p", through_revision=1, device_id="d" * 65),
            "device_id has 65 bytes; 1 to 64 are allowed",
        ),
        (session_pb2.CloseSessionRequest(user_id="u", device_id="d"), "epoch must not be 0"),
        (session_pb2.CloseSessionRequest(user_id="u", epoch=1), "device_id has 0 bytes; 1 to 64 are allowed"),
    ],
)
def test_a_field_that_breaks_its_rule_is_named(request_: Message, refusal: str) -> None:
    with pytest.raises(RequestError, match=f"^{refusal}$"):
        check_of(type(request_))(request_)


@pytest.mark.parametrize(
    "request_",
    [
        group_pb2.DeleteGroupRequest(group_id="g", etag="7"),
        MarkRead(user_id="u", peer_id="p", through_revision=1),
        MarkRead(user_id="u", group_id="g", through_revision=1, device_id="d"),
        session_pb2.RevokeSessionsRequest(user_id="u"),
    ],
)
def test_a_simple_request_needs_no_validator(request_: Message) -> None:
    assert check_of(type(request_)) is check_fields
    check_fields(request_)


def test_an_optional_field_is_not_a_required_oneof() -> None:
    check_fields(contact_pb2.ListContactsRequest(user_id="u"))
    with pytest.raises(RequestError, match="user_id"):
        check_fields(contact_pb2.ListContactsRequest(since_revision=1))


def test_a_custom_validator_replaces_the_field_rules() -> None:
    assert check_of(contact_pb2.BlockUserRequest) is contact_requests.check_block_user


def test_an_unbounded_field_needs_a_rule() -> None:
    with pytest.raises(MissingRuleError, match=r"ContactUpdate\.contact"):
        check_of(contact_pb2.ContactUpdate)
