"""A channel through each protocol of the gateway, with end users' JWTs."""

from __future__ import annotations

import pytest

from kvraft.client import SyncClient
from kvraft.testing import LocalCluster
from kvraft.v1 import group_pb2, history_pb2, message_pb2
from tests.cluster.gateway.test_gateway_messenger import User, cluster, gateway
from tests.cluster.support.fronts import Front
from tests.cluster.support.harness import PATIENCE_S
from tests.cluster.support.routes import REQUEST_ROUTES

__all__ = ["cluster", "gateway"]


@pytest.mark.parametrize("route", REQUEST_ROUTES)
def test_users_create_follow_and_post_to_a_channel(cluster: LocalCluster, gateway: Front, route: str) -> None:
    ann, bob = (User(cluster, gateway, route, name) for name in ("author", "reader"))
    news = {"group_id": f"news-{route}"}

    def post(name: str) -> message_pb2.SendMessageRequest:
        return message_pb2.SendMessageRequest(
            message={"message_id": name, "content_type": 1, **news}, keep_history=True
        )

    ann.does(
        group_pb2.CreateGroupRequest(group={"broadcast": True, "open": True, **news}, member_ids=[ann.id])
    )
    ann.does(post("earlier"))
    assert bob.does(group_pb2.AddGroupMembersRequest(user_ids=[bob.id], **news)).group.member_count == 2
    assert bob.tries(post("reply")).reason == "NOT_ADMIN"
    assert bob.tries(group_pb2.ListGroupMembersRequest(**news)).reason == "FORBIDDEN"
    assert len(ann.does(group_pb2.ListGroupMembersRequest(**news)).members) == 2

    ann.does(post("later"))
    with SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.admin_token) as client:
        (delivery,) = client.messages.pull(bob.id, "phone", wait_s=PATIENCE_S).deliveries
    assert delivery.message.message_id == "later"
    entries = bob.does(history_pb2.ListHistoryRequest(user_id=bob.id, **news)).entries
    assert [each.message.message_id for each in entries] == ["later", "earlier"]
    assert bob.does(group_pb2.RemoveGroupMembersRequest(user_ids=[bob.id], **news)).removed == 1
