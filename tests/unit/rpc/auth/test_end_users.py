"""End users with a signed token: who they are taken for, and that they touch nothing but what is theirs."""

from __future__ import annotations

import asyncio
import json
import time
from operator import attrgetter
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from google.protobuf.message import Message
from hypothesis import given
from hypothesis import strategies as st
from jwt.algorithms import ECAlgorithm, OKPAlgorithm, RSAAlgorithm

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.restored_state import begin_anew
from kvraft.machine.users.core import keys
from kvraft.rpc.admission.callers import Refused
from kvraft.rpc.auth import authentication, jwks
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.auth.end_users import EndUser
from kvraft.rpc.core import token_clock
from kvraft.v1 import (
    auth_pb2,
    client_pb2,
    cluster_pb2,
    contact_pb2,
    group_pb2,
    kv_pb2,
    lease_pb2,
    message_pb2,
    operation_pb2,
    prekey_pb2,
    session_pb2,
)
from tests.unit.rpc.auth.test_authentication import Caller, authenticate
from tests.unit.rpc.fake_node import FakeNode

ISSUER, AUDIENCE = "https://login.example.com", "chat"
NOW_S = 1_700_000_000
SECRET = ec.derive_private_key(17, ec.SECP256R1())
OTHER = ec.derive_private_key(18, ec.SECP256R1())


def jwk(public: str | dict[str, Any], **more: str) -> dict[str, Any]:
    read = json.loads(public) if isinstance(public, str) else public
    return {**read, "kid": "1", **more}


PUBLIC = jwk(ECAlgorithm.to_jwk(SECRET.public_key()))


def claims(**changed: Any) -> dict[str, Any]:
    """Good ones, but for what is changed; None: it is left out."""
    good = {"iss": ISSUER, "aud": AUDIENCE, "sub": "ann", "iat": NOW_S, "exp": NOW_S + 3_600, **changed}
    return {name: value for name, value in good.items() if value is not None}


def signed(key: Any = SECRET, *, algorithm: str = "ES256", headers: Any = None, **changed: Any) -> str:
    return jwt.encode(claims(**changed), key, algorithm=algorithm, headers={"kid": "1", **(headers or {})})


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: NOW_S * 1_000)


@pytest.fixture
def node() -> FakeNode:
    """Ann, Bob and a group of Ann's; ANN's issuer is known, and rights count."""
    node = FakeNode()
    node.wall_ms = NOW_S * 1_000
    issuer = auth_pb2.Issuer(name=ISSUER, audience=AUDIENCE, jwks=json.dumps({"keys": [PUBLIC]}))
    rows: dict[bytes, Message] = {
        keys.AUTH: row_pb2.AuthRow(enabled=True, revision=1),
        keys.issuer_key(ISSUER): issuer,
        keys.member_key("hikers", "ann"): group_pb2.GroupMember(user_id="ann"),
        keys.user_key("ann"): row_pb2.UserRow(devices=[{"device_id": "phone"}]),
    }
    for row_key, row in rows.items():
        node.state.put(row_key, row.SerializeToString(), None)
    return node


def authenticated(node: FakeNode, token: str, at: Authority | None = None) -> EndUser | Refused:
    permissions = asyncio.run(authenticate(at or Authority(node), Caller(header=f"Bearer {token}")))
    assert isinstance(permissions, (EndUser, Refused))
    return permissions


def test_valid_jwt_authenticates_its_user(node: FakeNode) -> None:
    user = authenticated(node, signed(dev="phone"))
    assert isinstance(user, EndUser)
    assert (user.user_id, user.device_id, user.caller.name) == ("ann", "phone", "user:ann")


@pytest.mark.parametrize(
    "token",
    [
        signed(OTHER),
        signed(iss="https://other.example.com"),
        signed(aud="other"),
        signed(exp=NOW_S, iat=NOW_S - 1_000),
        signed(iat=NOW_S + 1_000, exp=NOW_S + 2_000),
        signed(exp=NOW_S + 90_000),
        signed(sub=None),
        signed(exp=None),
        signed(iat=None),
        signed(sub="a\x00b"),
        signed(sub=""),
        signed(sub=True),
        signed(dev=7),
        signed(sub="\ud800"),
        signed(exp=float("nan")),
        signed(nbf=NOW_S + 1_000),
        signed(padding="x" * 10_000),
        signed(headers={"crit": ["exp"]}),
        signed(headers={"kid": "2"}),
        signed(headers={"jku": "https://evil.example.com/keys"}),
        signed(headers={"jwk": PUBLIC}),
        signed(headers={"x5u": "https://evil.example.com/keys"}),
        jwt.encode(claims(), "", algorithm="none", headers={"kid": "1"}),
        jwt.encode(claims(), "s" * 64, algorithm="HS256", headers={"kid": "1"}),
        "a.b.c",
        "..",
        "\N{SNOWMAN}.e30.e30",
    ],
)
def test_invalid_jwt_is_refused(node: FakeNode, token: str) -> None:
    refused = authenticated(node, token)
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.CREDENTIALS_INVALID
    assert refused.cause


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=5,
)


@given(st.dictionaries(st.sampled_from(("iss", "aud", "sub", "dev", "iat", "exp", "nbf")), JSON))
def test_arbitrary_jwt_claims_cause_no_crash(changed: dict[str, Any]) -> None:
    node = FakeNode()
    issuer = auth_pb2.Issuer(name=ISSUER, audience=AUDIENCE, jwks=json.dumps({"keys": [PUBLIC]}))
    node.state.put(keys.issuer_key(ISSUER), issuer.SerializeToString(), None)
    node.state.put(keys.AUTH, row_pb2.AuthRow(enabled=True).SerializeToString(), None)
    body = json.dumps({**claims(), **changed}).encode()
    token = jwt.api_jws.encode(body, SECRET, algorithm="ES256", headers={"kid": "1"})
    authenticated(node, token)


def test_logged_out_user_needs_a_new_token(node: FakeNode) -> None:
    authority_, token = Authority(node), signed(dev="phone")
    assert isinstance(authenticated(node, token, authority_), EndUser)
    row = node.state.get(keys.user_key("ann"))
    revoked = row_pb2.UserRow(revoke_time_ms=NOW_S * 1_000).SerializeToString()
    node.state.put(keys.user_key("ann"), revoked, row)
    refused = authenticated(node, token, authority_)
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.SESSION_REVOKED
    assert isinstance(authenticated(node, signed(iat=NOW_S + 1), authority_), EndUser)


def test_a_restore_invalidates_earlier_tokens(node: FakeNode) -> None:
    begin_anew(node.state, 1_000, NOW_S * 1_000 - 500)
    for user_id in ("ann", "unregistered"):
        assert authenticated(node, signed(sub=user_id, iat=NOW_S - 1)).reason is Reason.CREDENTIALS_INVALID
        assert isinstance(authenticated(node, signed(sub=user_id)), EndUser)


def test_only_the_failing_token_is_throttled(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now_s)
    authority_ = Authority(node)
    bad = signed(iat=NOW_S - 9, exp=NOW_S - 1)
    for _ in range(authentication.FAILURES_MAX):
        assert authenticated(node, bad, authority_).reason is Reason.CREDENTIALS_INVALID
    assert authenticated(node, bad, authority_).reason is Reason.RATE_LIMITED
    assert authenticated(node, signed(OTHER), authority_).reason is Reason.CREDENTIALS_INVALID
    assert isinstance(authenticated(node, signed(), authority_), EndUser)
    now_s = 101.0
    assert authenticated(node, bad, authority_).reason is Reason.CREDENTIALS_INVALID


@pytest.mark.parametrize(
    "changed",
    [
        {"headers": {"x5t": "abc", "x5t#S256": "abc", "typ": "at+jwt", "nonce": "1"}},
        {"iat": NOW_S - 0.25, "exp": NOW_S + 0.5},
        {"exp": NOW_S + 86_400.5},
        {"groups": "x" * 8_000},
        {"aud": ["account", AUDIENCE], "jti": 7},
    ],
)
def test_tokens_of_common_providers_are_accepted(node: FakeNode, changed: dict[str, Any]) -> None:
    assert isinstance(authenticated(node, signed(**changed)), EndUser)


def test_each_issuer_has_its_own_keys_and_audience_claim(node: FakeNode) -> None:
    key_set = {"keys": [jwk(ECAlgorithm.to_jwk(OTHER.public_key())), {**PUBLIC, "kid": "2", "use": "enc"}]}
    issuer = auth_pb2.Issuer(name="a", audience="app", audience_claim="client_id", jwks=json.dumps(key_set))
    node.state.put(keys.issuer_key("a"), issuer.SerializeToString(), None)
    for token in (signed(), signed(OTHER, iss="a", aud=None, client_id="app")):
        assert isinstance(authenticated(node, token), EndUser)
    assert "client_id" in authenticated(node, signed(OTHER, iss="a", aud="app")).cause
    assert "signature" in authenticated(node, signed(iss="a", client_id="app")).cause
    assert "kid" in authenticated(node, signed(iss="a", client_id="app", headers={"kid": "2"})).cause


def may(node: FakeNode, request: Message, *, device: str = "") -> bool:
    user = EndUser(node, "ann", device, issue_ms=0, expire_ms=1, pace=None)  # type: ignore[arg-type]
    try:
        user.check(operations()[type(request)], request)
    except RequestError as error:
        return error.reason is not Reason.FORBIDDEN
    return True


SERVICE_VIEW = message_pb2.SEND_VIEW_SERVICE


def sent(sender: str, **more: Any) -> message_pb2.SendMessageRequest:
    return message_pb2.SendMessageRequest(message={"sender_id": sender, "user_id": "bob"}, **more)


@pytest.mark.parametrize(
    ("request_", "is_let_in"),
    [
        (message_pb2.PullMessagesRequest(user_id="ann", device_id="phone"), True),
        (message_pb2.PullMessagesRequest(user_id="bob", device_id="phone"), False),
        (message_pb2.PullMessagesRequest(), False),
        (contact_pb2.UploadContactsRequest(user_id="ann"), True),
        (contact_pb2.UploadContactsRequest(user_id="bob"), False),
        (contact_pb2.FindUsersRequest(user_ids=["ann", "bob"]), False),
        (message_pb2.ReceiveCommand.Attach(user_id="bob"), False),
        (message_pb2.ListQueuesRequest(), False),
        (sent("ann"), True),
        (sent("bob"), False),
        (sent(""), True),
        (sent("ann", view=SERVICE_VIEW), False),
        (message_pb2.SendMessageRequest(message={"group_id": "hikers", "silent": True}), True),
        (message_pb2.SendMessageRequest(message={"group_id": "hikers", "system": True}), False),
        (contact_pb2.BlockUserRequest(user_id="ann", blocked_id="bob"), True),
        (contact_pb2.BlockUserRequest(user_id="bob", blocked_id="ann"), False),
        (group_pb2.CreateGroupRequest(owner_id="ann"), True),
        (group_pb2.CreateGroupRequest(owner_id="bob"), False),
        (group_pb2.DeleteGroupRequest(group_id="hikers", actor_id="ann"), True),
        (group_pb2.DeleteGroupRequest(group_id="hikers", actor_id="bob"), False),
        (group_pb2.GetGroupRequest(group_id="hikers"), True),
        (group_pb2.GetGroupRequest(group_id="others"), False),
        (session_pb2.GetPresenceRequest(user_ids=["bob"], viewer_id="ann"), True),
        (session_pb2.GetPresenceRequest(user_ids=["bob"], viewer_id="bob"), False),
        (session_pb2.WatchSessionsRequest(user_ids=["ann", "bob"]), False),
        (session_pb2.WatchSessionsRequest(lease_id=7), False),
        (session_pb2.ListDevicesRequest(user_id="bob"), False),
        (prekey_pb2.TakePrekeysRequest(user_id="bob", actor_id="ann"), True),
        (prekey_pb2.TakePrekeysRequest(user_id="bob", actor_id="bob"), False),
        (lease_pb2.GrantLeaseRequest(), True),
        (lease_pb2.ListLeasesRequest(), False),
        (client_pb2.RegisterClientRequest(), True),
        (kv_pb2.GetRequest(key=b"ann"), False),
        (cluster_pb2.StatusRequest(), True),
        (cluster_pb2.HashLogRequest(), False),
        (cluster_pb2.RemoveMemberRequest(), False),
        (auth_pb2.GetAuthRequest(), False),
    ],
)
def test_end_users_can_access_only_their_own_data(node: FakeNode, request_: Message, is_let_in: bool) -> None:
    assert may(node, request_) is is_let_in


def test_device_token_is_refused_for_other_devices(node: FakeNode) -> None:
    request = message_pb2.AcknowledgeMessagesRequest(user_id="ann", device_id="phone")
    assert may(node, request, device="phone")
    assert not may(node, request, device="laptop")
    from_phone = message_pb2.SendMessageRequest(message={"sender_id": "ann", "sender_device_id": "phone"})
    assert may(node, from_phone, device="phone")
    assert not may(node, from_phone, device="laptop")


def test_an_omitted_device_never_means_another_device(node: FakeNode) -> None:
    assert not may(node, session_pb2.RevokeSessionsRequest(user_id="ann"), device="phone")
    for kind in operations():
        if "device_id" in kind.DESCRIPTOR.fields_by_name:
            request = kind(user_id="ann")
            assert not may(node, request, device="phone") or request.device_id == "phone"


def test_a_token_for_one_device_sends_from_that_device(node: FakeNode) -> None:
    assert may(node, request := message_pb2.SendMessageRequest(), device="phone")
    assert request.message.sender_device_id == "phone"
    request = message_pb2.SendMessageRequest(device_payloads=[{"user_id": "ann", "device_id": "phone"}])
    assert may(node, request, device="phone")
    assert not request.message.sender_device_id


def test_another_members_message_is_deleted_only_in_the_subjects_name(node: FakeNode) -> None:
    deletion = message_pb2.DeleteMessageRequest
    node.told.feature_level = features.LATEST
    assert may(node, request := deletion(sender_id="bob", group_id="team"))
    assert (request.sender_id, request.actor_id) == ("bob", "ann")
    assert not may(node, deletion(sender_id="bob", group_id="team", actor_id="bob"))
    assert not may(node, deletion(sender_id="bob", user_id="ann"))


def test_every_omitted_actor_is_the_subject(node: FakeNode) -> None:
    node.told.feature_level = features.LATEST
    for kind, operation in operations().items():
        for path in operation.actors:
            assert may(node, request := kind())
            assert attrgetter(path)(request) == "ann"


def test_end_users_may_make_only_lease_and_client_calls_without_an_owner(node: FakeNode) -> None:
    """Of the whole contract, with empty requests."""
    of_nodes = (operation_pb2.RESOURCE_NODE, operation_pb2.RESOURCE_STREAM)
    let_in = {
        operation.name
        for request, operation in operations().items()
        if operation.access
        and not operation.actors
        and operation.resource not in of_nodes
        and may(node, request())
    }
    held = {"GrantLease", "KeepAliveLease", "KeepAliveLeases", "RevokeLease", "GetLease"}
    assert let_in == held | {"RegisterClient", "UnregisterClient"}


RSA = rsa.generate_private_key(65_537, 2_048).public_key()
ED = ed25519.Ed25519PrivateKey.from_private_bytes(b"1" * 32).public_key()


@pytest.mark.parametrize(
    ("found", "problem"),
    [
        ({"keys": [PUBLIC]}, None),
        ({"keys": [jwk(RSAAlgorithm.to_jwk(RSA)), jwk(OKPAlgorithm.to_jwk(ED), kid="2")]}, None),
        ({"keys": [PUBLIC, jwk(OKPAlgorithm.to_jwk(ED))]}, None),
        ({"keys": [{**PUBLIC, "kid": str(kid)} for kid in range(1_001)]}, "at most 1,000"),
        ({"keys": [jwk(ECAlgorithm.to_jwk(SECRET))]}, "private key"),
        ({"keys": [{"kty": "oct", "k": "c2VjcmV0", "kid": "1"}]}, "private key"),
        ({"keys": [{**PUBLIC, "kid": ""}]}, "without a kid"),
        ({"keys": [{"kid": "1", "kty": "EC"}]}, "cannot be parsed"),
        ({"keys": [jwk(ECAlgorithm.to_jwk(ec.derive_private_key(5, ec.SECP384R1()).public_key()))]}, "ES256"),
        ({"keys": []}, "has no keys"),
        ({"keys": "1"}, "not a JSON Web Key Set"),
        ({}, "not a JSON Web Key Set"),
        ([], "not a JSON Web Key Set"),
    ],
)
def test_jwks_is_validated(found: object, problem: str | None) -> None:
    text = json.dumps(found)
    if problem is None:
        assert jwks.normalize(text) == text
    else:
        with pytest.raises(ValueError, match=problem):
            jwks.normalize(text)


@pytest.mark.parametrize("more", [{"use": "enc", "alg": "RSA-OAEP"}, {"use": "enc"}, {"alg": "none"}])
def test_only_signing_keys_are_stored(more: dict[str, str]) -> None:
    text = json.dumps({"keys": [jwk(RSAAlgorithm.to_jwk(RSA), **more), PUBLIC]})
    assert json.loads(jwks.normalize(text)) == {"keys": [PUBLIC]}


@pytest.mark.parametrize(("ahead_s", "expires"), [(1, False), (2, True), (30 * 86_400, False)])
def test_a_cached_token_expires_by_a_plausible_wall_clock(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, ahead_s: int, expires: bool
) -> None:
    at, token = Authority(node), signed(exp=NOW_S + 2)
    assert isinstance(authenticated(node, token, at), EndUser)
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: (NOW_S + ahead_s) * 1_000)
    assert isinstance(authenticated(node, token, at), Refused) == expires
