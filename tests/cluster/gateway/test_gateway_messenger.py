"""History, edits, settings and push through each protocol of the gateway, with end users' JWTs."""

from __future__ import annotations

import base64
import json
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import grpc
import pytest
from google.protobuf.json_format import MessageToDict, ParseDict
from google.protobuf.message import Message
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.testing import LocalCluster
from kvraft.v1 import (
    admin_pb2,
    contact_pb2,
    group_pb2,
    history_pb2,
    message_pb2,
    message_pb2_grpc,
    prekey_pb2,
    push_pb2,
    session_pb2,
    settings_pb2,
)
from tests.cluster.support.devices import Device
from tests.cluster.support.fronts import Front, bearer, secured_front
from tests.cluster.support.harness import PATIENCE_S
from tests.cluster.support.moderation import moderate
from tests.cluster.support.routes import OK, REQUEST_ROUTES, Connection

READS = ("Get", "List")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def gateway(cluster: LocalCluster) -> Iterator[Front]:
    with secured_front(cluster) as gateway:
        yield gateway


class User:
    """An end user on one route."""

    def __init__(self, cluster: LocalCluster, gateway: Front, route: str, name: str) -> None:
        self.id = f"{name}-{route}"
        self._gateway, self._route = gateway, route
        self._token = cluster.user_token(self.id, device_id="phone")
        self.does(session_pb2.RegisterDeviceRequest(user_id=self.id, device_id="phone"))

    def tries(self, request: Message) -> Any:
        is_read = type(request).__name__.startswith(READS)
        route = "unary" if is_read and self._route == "Pipeline" else self._route  # it carries only writes
        with closing(Connection(route, self._gateway, self._token)) as connection:
            return connection.call(request, "" if is_read else str(uuid.uuid4()))

    def does(self, request: Message) -> Any:
        outcome = self.tries(request)
        assert outcome.verdict == OK, outcome
        return outcome.result


def text_to(user_id: str, **fields: Any) -> message_pb2.SendMessageRequest:
    message = {"message_id": "1", "user_id": user_id, "content_type": "CONTENT_TYPE_TEXT", "payload": b"hi"}
    return message_pb2.SendMessageRequest(message=message, **fields)


@pytest.mark.parametrize("route", REQUEST_ROUTES)
def test_end_users_have_access_to_their_own_data(cluster: LocalCluster, gateway: Front, route: str) -> None:
    ann, bob = (User(cluster, gateway, route, name) for name in ("ann", "bob"))
    chat = {"user_id": bob.id, "peer_id": ann.id}
    device = {"user_id": bob.id, "device_id": "phone"}
    ann.does(text_to(bob.id, keep_history=True))
    ann.does(message_pb2.EditMessageRequest(message_id="1", user_id=bob.id, payload=b"edited"))
    (entry,) = bob.does(history_pb2.ListHistoryRequest(**chat)).entries
    assert entry.message.payload == b"edited"
    hidden = {"presence_visibility": "PRESENCE_VISIBILITY_NOBODY"}
    for request in (
        history_pb2.ListHistoryRequest(**chat),
        history_pb2.ListConversationsRequest(user_id=bob.id),
        history_pb2.GetConversationRequest(**chat),
        history_pb2.GetConversationRequest(**chat, page_size=1, omit_read_markers=True),
        history_pb2.GetUnreadTotalRequest(user_id=bob.id),
        history_pb2.MarkReadRequest(**chat, through_revision=entry.revision),
        message_pb2.SetReactionRequest(**chat, revision=entry.revision, value=b"yes"),
        history_pb2.ListReactionsRequest(**chat, revision=entry.revision),
        settings_pb2.UpdateUserSettingsRequest(user_id=bob.id, settings=hidden),
        settings_pb2.GetUserSettingsRequest(user_id=bob.id),
        push_pb2.SetPushTokenRequest(**device, token={"token": "secret"}),
        push_pb2.ListPushTokensRequest(user_id=bob.id),
        push_pb2.DeletePushTokenRequest(**device),
        message_pb2.UpdateConversationSettingsRequest(**chat, settings={"mute_until": {"seconds": 1 << 32}}),
        history_pb2.ListConversationSettingsRequest(user_id=bob.id),
        admin_pb2.GetUserStatusRequest(user_id=bob.id),
    ):
        assert ann.tries(request).reason == "FORBIDDEN", request
        bob.does(request)
    deletion = message_pb2.DeleteMessageRequest(message_id="1", sender_id=ann.id, user_id=bob.id)
    assert bob.tries(deletion).reason == "FORBIDDEN"
    assert ann.does(deletion).deleted
    clearing = message_pb2.ClearConversationRequest(**chat)
    assert ann.tries(clearing).reason == "FORBIDDEN"
    assert bob.does(clearing).through_revision == entry.revision
    assert not bob.does(history_pb2.ListHistoryRequest(**chat)).entries
    for request in (
        push_pb2.LeasePushEntriesRequest(max_entries=1),
        admin_pb2.SuspendUserRequest(user_id=bob.id),
        admin_pb2.GetQuotasRequest(),
        admin_pb2.UpdateQuotasRequest(quotas={"queue_share_percent": 100}),
    ):
        assert bob.tries(request).reason == "FORBIDDEN", request


@pytest.mark.parametrize("route", ["REST", "device"])
def test_moderation_works_through_the_gateway(cluster: LocalCluster, gateway: Front, route: str) -> None:
    ids = [f"{name}-{route}" for name in ("owner", "reader", "spammer", "club")]
    moderate(gateway, route, cluster.admin_token, cluster.user_token, ids)


@pytest.mark.parametrize("route", ["REST", "device", "Pipeline"])
def test_only_an_admin_deletes_another_members_message(
    cluster: LocalCluster, gateway: Front, route: str
) -> None:
    admin, author, member = (User(cluster, gateway, route, name) for name in ("admin", "author", "member"))
    group = {"group_id": f"moderated-{route}"}
    admin.does(group_pb2.CreateGroupRequest(group=group, member_ids=[author.id, member.id]))
    author.does(message_pb2.SendMessageRequest(message=group | {"message_id": "1", "content_type": 1}))
    admin.does(group_pb2.RemoveGroupMembersRequest(user_ids=[author.id], **group))
    deletion = message_pb2.DeleteMessageRequest(message_id="1", sender_id=author.id, **group)
    assert member.tries(deletion).reason == "NOT_ADMIN"
    assert admin.does(deletion).deleted
    path = f"/v1/users/{member.id}/devices/phone/messages"
    (delivery,) = gateway.ask("GET", path, None, bearer(cluster.user_token(member.id))).json["deliveries"]
    event = ParseDict(delivery["message"], message_pb2.Message())
    assert (event.sender_id, event.event.deleted.moderator_id) == (author.id, admin.id)


@pytest.mark.parametrize("route", ["REST", "device"])
def test_end_users_send_for_a_directory(cluster: LocalCluster, gateway: Front, route: str) -> None:
    ann, bob, eve = (User(cluster, gateway, route, f"{name}-keys") for name in ("ann", "bob", "eve"))
    group = {"group_id": f"keys-{route}"}
    bob.does(group_pb2.CreateGroupRequest(group=group | {"admins_only": True}, member_ids=[ann.id]))
    bob.does(prekey_pb2.UploadPrekeysRequest(user_id=bob.id, device_id="phone", identity_key=b"old"))
    read = prekey_pb2.GetDeviceDirectoryRequest(user_id=ann.id, peer_id=bob.id)
    before = ann.does(read)
    bob.does(contact_pb2.BlockUserRequest(user_id=bob.id, blocked_id=ann.id))
    blocked = ann.does(read)
    of_group = ann.does(prekey_pb2.GetDeviceDirectoryRequest(user_id=ann.id, **group))
    assert (blocked.version, blocked.devices, of_group.devices) == (before.version, *[before.devices] * 2)
    assert [(each.user_id, each.identity_key) for each in before.devices] == [(bob.id, b"old")]
    assert eve.tries(read).reason == "FORBIDDEN"
    assert eve.tries(prekey_pb2.GetDeviceDirectoryRequest(user_id=eve.id, **group)).reason == "NOT_MEMBER"

    bob.does(prekey_pb2.UploadPrekeysRequest(user_id=bob.id, device_id="phone", identity_key=b"new"))
    assert ann.tries(text_to(bob.id, directory_version=before.version)).reason == "DEVICE_LIST_STALE"
    ann.does(text_to(bob.id, directory_version=ann.does(read).version))


def test_a_device_learns_of_missing_devices_and_changed_keys(cluster: LocalCluster, gateway: Front) -> None:
    ann, bob = (User(cluster, gateway, "REST", f"{name}-events") for name in ("ann", "bob"))
    upload = prekey_pb2.UploadPrekeysRequest(user_id=ann.id, device_id="phone", identity_key=b"key")
    ann.does(upload)
    token = cluster.user_token(ann.id, device_id="phone")
    with Device(gateway.address, token, "JSON", ephemeral_read_receipts=True) as phone:
        payloads = [{"user_id": bob.id, "device_id": "gone"}]
        stale = phone.result(phone.start(text_to(bob.id, device_payloads=payloads)))
        assert json.loads(stale.metadata["missing_devices"]) == [{"user_id": bob.id, "device_id": "phone"}]
        phone.call(text_to(bob.id, keep_history=True))
        upload.user_id = bob.id
        bob.does(upload)
        while (message := phone.receive(acknowledge=False).message).event.HasField("synchronize"):
            pass
        assert (message.sender_id, message.event.WhichOneof("event")) == (bob.id, "directory_changed")


@pytest.mark.parametrize("caller", ["user", "service"])
def test_a_stale_device_list_names_the_devices(cluster: LocalCluster, gateway: Front, caller: str) -> None:
    ann, bob = (User(cluster, gateway, "REST", f"{name}-{caller}") for name in ("ann", "bob"))
    headers = bearer(cluster.user_token(ann.id) if caller == "user" else cluster.service_token)
    request = text_to(bob.id, device_payloads=[{"user_id": bob.id, "device_id": "gone"}])
    request.message.sender_id, request.message.sender_device_id = ann.id, "phone"

    rest = gateway.ask("POST", "/v1/messages", MessageToDict(request), headers).json["metadata"]
    path, binary = "/kvraft.v1.MessageService/SendMessage", {"Content-Type": "application/proto"}
    connect = gateway.ask("POST", path, request.SerializeToString(), headers | binary).json["details"][0]
    with grpc.insecure_channel(gateway.address) as channel, pytest.raises(grpc.RpcError) as refused:
        message_pb2_grpc.MessageServiceStub(channel).SendMessage(
            request, metadata=[("authorization", headers["Authorization"])], timeout=PATIENCE_S
        )
    infos = (base64.b64decode(connect["value"] + "=="), rpc_status.from_call(refused.value).details[0].value)
    for metadata in (rest, *(error_details_pb2.ErrorInfo.FromString(each).metadata for each in infos)):
        assert json.loads(metadata["missing_devices"]) == [{"user_id": bob.id, "device_id": "phone"}]
        assert json.loads(metadata["extra_devices"]) == [{"user_id": bob.id, "device_id": "gone"}]


def test_a_worker_waits_for_push_entries(cluster: LocalCluster, gateway: Front) -> None:
    ann, bob = (User(cluster, gateway, "REST", name) for name in ("sender", "sleeper"))
    bob.does(push_pb2.SetPushTokenRequest(user_id=bob.id, device_id="phone", token={"token": "secret"}))

    def lease(wait: str) -> Any:
        return gateway.ask("POST", "/v1/pushEntries:lease", {"wait": wait}, bearer(cluster.admin_token)).json

    with ThreadPoolExecutor(1) as worker:
        waiting = worker.submit(lease, "50s")
        assert lease("0.3s")["entries"] == []
        ann.does(text_to(bob.id))
        assert [entry["userId"] for entry in waiting.result(PATIENCE_S)["entries"]] == [bob.id]


@pytest.mark.parametrize("route", REQUEST_ROUTES)
def test_the_daily_quota_covers_all_recipients(cluster: LocalCluster, gateway: Front, route: str) -> None:
    def set_quota(size_bytes: int) -> None:
        with closing(Connection("REST", gateway, cluster.admin_token)) as operator:
            request = admin_pb2.UpdateQuotasRequest(quotas={"user_daily_bytes": size_bytes})
            assert operator.call(request, "").verdict == OK

    eve, *others = (User(cluster, gateway, route, name) for name in ("flooder", "first", "second"))
    set_quota(1 << 20)
    try:
        reasons = []
        for number in range(20):
            request = text_to(others[number % 2].id)
            request.message.message_id, request.message.payload = str(number), bytes(60_000)
            reasons.append(eve.tries(request).reason)
        assert (set(reasons[:17]), reasons[-1]) == ({"OK"}, "RATE_LIMITED")
        others[0].does(text_to(eve.id))
        eve.does(message_pb2.DeleteMessageRequest(message_id="0", user_id=others[0].id))
        eve.does(contact_pb2.BlockUserRequest(user_id=eve.id, blocked_id=others[1].id))
        assert eve.does(history_pb2.ListConversationsRequest(user_id=eve.id)).header.revision
    finally:
        set_quota(256 << 20)
