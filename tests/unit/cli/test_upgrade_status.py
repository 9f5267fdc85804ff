"""The recommended settings in `kvctl upgrade status`, against nodes that only report their state."""

# ruff: noqa: N802 - gRPC names the methods

import json
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from kvraft.api import recommended
from kvraft.v1 import (
    admin_pb2,
    admin_pb2_grpc,
    auth_pb2,
    auth_pb2_grpc,
    cell_pb2,
    cell_pb2_grpc,
    cluster_pb2,
    cluster_pb2_grpc,
)
from tests.unit.cli.served import run_at

ALL_SET = {each.key: "set" for each in recommended.settings("node")}


class Node(
    cluster_pb2_grpc.ClusterServiceServicer,
    cell_pb2_grpc.CellServiceServicer,
    admin_pb2_grpc.AdminServiceServicer,
    auth_pb2_grpc.AuthServiceServicer,
):
    """A member of a cluster that was upgraded from 0.3.0."""

    def __init__(self, member_id, members):
        self.id, self.members, self.settings, self.version = member_id, members, ALL_SET, "0.8.0"
        self.shard_map, self.has_leader = {}, True
        self.server = grpc.server(ThreadPoolExecutor(2))
        cluster_pb2_grpc.add_ClusterServiceServicer_to_server(self, self.server)
        cell_pb2_grpc.add_CellServiceServicer_to_server(self, self.server)
        admin_pb2_grpc.add_AdminServiceServicer_to_server(self, self.server)
        auth_pb2_grpc.add_AuthServiceServicer_to_server(self, self.server)
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.addresses = {"client_address": self.address, "peer_address": f"peer-{self.address}"}
        members.append({"id": member_id, **self.addresses})
        self.server.start()

    def Status(self, *_):
        return cluster_pb2.StatusResponse(
            header={"member_id": self.id},
            version=self.version,
            members=self.members,
            auth_enabled=False,
            recommended_settings=self.settings,
        )

    def FinalizeUpgrade(self, *_):
        return cluster_pb2.FinalizeUpgradeResponse()

    def GetShardMap(self, *_):
        return cell_pb2.GetShardMapResponse(shard_map=self.shard_map)

    def GetLifetimePolicy(self, _, context):
        if not self.has_leader:
            context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
        return admin_pb2.GetLifetimePolicyResponse(policy=admin_pb2.LIFETIME_POLICY_LEGACY)

    def GetQuotas(self, *_):
        return admin_pb2.GetQuotasResponse(quotas={"queue_share_percent": 25})

    def GetAuth(self, *_):
        issuers = [
            {"name": "old"},
            {"name": "good", "login_time_claim": "login_at", "operations_per_second": 5},
            {"name": "iat", "login_time_claim": "iat", "operations_per_second": 5},
        ]
        return auth_pb2.GetAuthResponse(issuers=issuers)


@pytest.fixture
def cell():
    started = []

    def cell(size):
        members = []
        started.extend(Node(member_id, members) for member_id in range(1, size + 1))
        return started[-size:]

    yield cell
    for node in started:
        node.server.stop(None).wait()


def status(node, *flags):
    result = run_at(node.address, "upgrade", "status", *flags)
    assert result.exit_code == 0, result.output
    return result.stdout


def findings(node, component, *fields, kind="lacking", flags=()):
    found = json.loads(status(node, "-o", "json", *flags))["recommended"][kind]
    return [tuple(each[name] for name in fields) for each in found if each["component"] == component]


def test_each_member_is_checked_and_an_old_or_stopped_one_is_unknown(cell):
    first, second, old, stopped, good = cell(5)
    first.settings = ALL_SET | {"pace_writes": "missing", "require_auth": "disabled"}
    second.settings = ALL_SET | {"pace_writes": "missing"}
    old.settings, old.version = {}, "0.7.0"
    stopped.server.stop(None).wait()
    assert findings(good, "node", "member_id", "key", "state") == [
        (1, "require_auth", "disabled"),
        (1, "pace_writes", "missing"),
        (2, "pace_writes", "missing"),
    ]
    assert findings(good, "node", "member_id", kind="unknown") == [(3,), (4,)]
    text = status(good)
    assert "  node 1: require_auth is disabled explicitly\n" in text
    assert "  nodes 1, 2: pace_writes is not set. Without it, " in text
    assert "  node 3: unknown: version 0.7.0 does not report its settings\n" in text
    assert "  node 4: unknown: unreachable" in text
    assert "`kvraft gateway --check`" in text
    assert "`kvraft push check`" in text


def test_a_key_that_only_one_side_knows_is_not_hidden(cell):
    (node,) = cell(1)
    node.settings = {key: "set" for key in ALL_SET if key != "pace_writes"} | {"later": "missing"}
    assert findings(node, "node", "message", kind="unknown") == [
        ("later is missing; a newer kvctl describes it",),
        ("version 0.8.0 does not report pace_writes",),
    ]


def test_members_of_other_cells_are_checked_even_if_the_map_lacks_them(cell):
    (home,), (listed, added) = cell(1), cell(2)
    members = [[{"node_id": 1, **home.addresses}], [{"node_id": 1, **listed.addresses}], []]
    cells = [{"cell_id": n, "state": "CELL_STATE_OPEN", "members": each} for n, each in enumerate(members)]
    home.shard_map = {"version": 1, "cells": cells, "owners": [0] * 4096}
    listed.settings = added.settings = ALL_SET | {"pace_writes": "missing"}
    assert findings(home, "node", "cell", "member_id") == [(1, 1), (1, 2)]
    assert findings(home, "node", "cell", "member_id", kind="unknown") == [(2, None)]
    assert "  nodes 1, 2 of cell 1: pace_writes is not set" in status(home)


def test_every_stored_setting_is_named_with_its_command(cell):
    (node,) = cell(1)
    remedies = dict(findings(node, "cluster", "key", "remedy"))
    assert remedies.keys() == {each.key for each in recommended.settings("cluster")}
    assert "`kvctl policy set standard`" in remedies["lifetime_policy"]
    assert findings(node, "issuer", "issuer", "key", "state") == [
        ("old", "login_time_claim", "missing"),
        ("old", "operations_per_second", "missing"),
        ("iat", "login_time_claim", "disabled"),
    ]


def test_stored_settings_are_unknown_without_a_leader(cell):
    (node,) = cell(1)
    node.has_leader = False
    text = status(node, "--timeout=0.5")
    for what in ("the lifetime policy", "the quotas", "the issuers"):
        assert f"unknown: cannot read {what}" in text
