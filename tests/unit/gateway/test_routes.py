"""Which call is at which address, and what becomes of a request."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.operations import contract
from kvraft.client.errors import InvalidArgument
from kvraft.gateway.openapi import DOCUMENT
from kvraft.gateway.routes import Router, routes
from kvraft.gateway.transcoding import request_of
from kvraft.v1 import common_pb2, kv_pb2, message_pb2
from tools.codegen.openapi_document import Document

OF_OPERATORS = {"AuthService", "CellService", "ClusterService", "ClientService", "AdminService"}
"""What `kvctl` is for. Some of it is served all the same."""


def asked(verb: str, path: str, query: bytes = b"", body: bytes = b"") -> Any:
    found = Router().find(verb, path)
    assert isinstance(found, tuple)
    route, variables = found
    return request_of(route, variables, query, body)


def test_every_application_rpc_has_a_rest_route() -> None:
    methods = {
        method.full_name
        for file in contract()
        for service in file.services_by_name.values()
        if service.name not in {*OF_OPERATORS, "PipelineService"}
        for method in service.methods
        if not method.client_streaming
    }
    served = {route.method.full_name for route in routes()}
    assert methods - served == {
        "kvraft.v1.SessionService.WatchSessions",
        "kvraft.v1.MediaService.AdoptMediaStore",  # for operators
    }
    addresses = [(route.verb, route.template) for route in routes()]
    assert len(set(addresses)) == len(addresses)


def test_key_is_taken_from_the_url_path() -> None:
    assert asked("GET", "/v1/keys/users/42%2Fx%FF") == kv_pb2.GetRequest(key=b"users/42/x\xff")
    put = asked("PUT", "/v1/keys/a", b"lease_id=7&returnPrevious=true", b'{"json": 1}')
    assert put == kv_pb2.PutRequest(key=b"a", value=b'{"json": 1}', lease_id=7, return_previous=True)


def test_bytes_in_a_query_are_taken_literally() -> None:
    for verb in ("GET", "DELETE"):
        assert asked(verb, "/v1/keys", b"range.prefix=%80").range == kv_pb2.KeyRange(prefix=b"\x80")
    bounds = asked("GET", "/v1/keys", "range.start=%FF+a&range.end=%FFé".encode()).range
    assert bounds == kv_pb2.KeyRange(start=b"\xff a", end=b"\xff\xc3\xa9")


def test_path_user_id_overrides_the_query_and_body() -> None:
    """Whatever the body says: proxies look at addresses."""
    device = "/v1/users/me/devices/phone"
    for body in (b'{"userId": "victim"}', b'{"user_id": "victim"}'):
        assert asked("PUT", device, b"user_id=victim", body).user_id == "me"
    with pytest.raises(InvalidArgument, match="user_id twice"):
        asked("PUT", device, body=b'{"user_id": "", "userId": "victim"}')


def test_list_in_the_query_overrides_the_body() -> None:
    query = b"actorId=ann&userIds=bob&userIds=cid"
    found = asked("POST", "/v1/groups/team/members", query, b'{"userIds": ["dan"]}')
    assert (list(found.user_ids), found.actor_id) == (["bob", "cid"], "ann")


def test_query_parameters_set_nested_fields() -> None:
    query = b"range.prefix=a/&page_size=5&consistency=CONSISTENCY_STALE"
    assert asked("GET", "/v1/keys", query) == kv_pb2.RangeRequest(
        range=kv_pb2.KeyRange(prefix=b"a/"), page_size=5, consistency=common_pb2.CONSISTENCY_STALE
    )


def test_more_specific_route_wins() -> None:
    found = Router().find("POST", "/v1/users/bob/devices/phone/messages:acknowledge")
    assert isinstance(found, tuple)
    assert found[0].method.name == "AcknowledgeMessages"
    assert asked("GET", "/v1/users/a:b/devices/phone/messages", b"wait=2.5s").wait.ToMilliseconds() == 2_500


def test_unmatched_route_returns_the_allowed_methods() -> None:
    assert Router().find("POST", "/v1/keys/a") == ["PUT", "GET", "DELETE"]
    assert Router().find("GET", "/v2/keys/a") == []


@pytest.mark.parametrize(
    ("verb", "path", "query", "body", "problem"),
    [
        ("GET", "/v1/keys", b"nothing=1", b"", "RangeRequest has no field 'nothing'"),
        ("GET", "/v1/keys", b"n%FF=1", b"", "RangeRequest has no field"),
        ("GET", "/v1/keys", b"range=1", b"", "range is a message"),
        ("PUT", "/v1/keys/k", b"owner=ann&owner=ben", b"", "owner is given twice"),
        ("GET", "/v1/keys", b"page_size.x=1", b"", "page_size has no fields"),
        ("GET", "/v1/users/bob/devices/phone/messages", b"wait.seconds=1", b"", "wait has no fields"),
        ("GET", "/v1/keys", b"page_size=many", b"", "many"),
        ("GET", "/v1/keys", b"page_token=%80", b"", "page_token is not UTF-8"),
        ("GET", "/v1/keys", b"", b"x", "does not accept a request body"),
        ("GET", "/v1/users/%FF/groups", b"", b"", "user_id is not UTF-8"),
        ("POST", "/v1/messages", b"", b"[1]", "not a JSON object"),
        ("POST", "/v1/messages", b"", b"{", "not JSON"),
        ("POST", "/v1/messages", b"", b"\xff", "not JSON"),
        ("POST", "/v1/messages", b"", b"[" * 10_000, "not JSON"),
        ("POST", "/v1/messages", b"", b'{"ttl": "1 day"}', "ttl"),
        ("POST", "/v1/messages", b"", b'{"mesage": {}}', "mesage"),
        ("DELETE", "/v1/keys", b"", b"", "range is not set"),
        ("DELETE", "/v1/keys", b"limit=7", b"", "range is not set"),
    ],
)
def test_invalid_rest_request_names_the_problem(
    verb: str, path: str, query: bytes, body: bytes, problem: str
) -> None:
    with pytest.raises(InvalidArgument, match=problem):
        asked(verb, path, query, body)


def test_json_body_is_parsed_into_the_request() -> None:
    body = b'{"message": {"senderId": "ann", "userId": "bob", "payload": "aGk="}}'
    sent = message_pb2.Message(sender_id="ann", user_id="bob", payload=b"hi")
    assert asked("POST", "/v1/messages", body=body) == message_pb2.SendMessageRequest(message=sent)


def test_openapi_document_is_current() -> None:
    assert Document().written() == DOCUMENT.read_text(), "run make docs"


@pytest.mark.parametrize("group", [b"[null]", b"7", b'"x"'])
def test_path_field_inside_a_non_object_body_field_is_refused(group: bytes) -> None:
    with pytest.raises(InvalidArgument, match="group is not a JSON object"):
        asked("PATCH", "/v1/groups/team", body=b'{"group": %s}' % group)
    assert asked("PATCH", "/v1/groups/team", body=b'{"group": null}').group.group_id == "team"
