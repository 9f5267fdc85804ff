"""`LocalCluster(cells=N)` and `kvraft dev --cells N`, with the gateway and the console in front of them."""

from __future__ import annotations

import itertools
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from websockets.sync.client import connect

from kvraft.api.shards import shard_of
from kvraft.client import SyncClient
from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from kvraft.testing import LocalCluster
from tests.cluster.development.test_dev_auth import KVRAFT, dev, kvraft, register
from tests.cluster.operations.test_console import Visitor
from tests.cluster.support.fronts import Front, bearer, front
from tests.cluster.support.harness import PATIENCE_S, tls_flags, until


def user_in(cell: int, prefix: str) -> str:
    """An ID in one of two equal cells."""
    return next(
        each for each in map(f"{prefix}{{}}".format, itertools.count()) if shard_of(each) // 512 == cell
    )


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, cells=2, auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def gateway(cluster: LocalCluster) -> Front:
    return Front(int(cluster.gateway_url.rpartition(":")[2]), None)


def test_each_cell_has_its_own_leader_and_an_equal_share(cluster: LocalCluster, gateway: Front) -> None:
    assert [cluster.leader(cell) for cell in (0, 1)] == [1, 2] == [*cluster.nodes_of(0), *cluster.nodes_of(1)]
    with pytest.raises(ValueError, match="expected 0 to 1"):
        cluster.leader(2)
    admin, ann = bearer(cluster.admin_token), bearer(cluster.user_token("ann"))
    assert (
        gateway.ask("GET", "/v1/shardMap", headers=admin).json["shardMap"]["owners"] == [0] * 512 + [1] * 512
    )
    cells = gateway.ask("GET", "/v1/cells", headers=admin).json["cells"]
    assert [each["shardCount"] for each in cells] == [512, 512]
    assert gateway.ask("GET", "/v1/cells", headers=ann).status == 403
    asking = ann | {"kvraft-find-leader": "1"}
    assert b"127.0.0.1" not in gateway.ask("GET", "/v1/shardMap", headers=asking).body


def test_the_gateway_reaches_a_cell_without_cell_0(cluster: LocalCluster, gateway: Front) -> None:
    """It sees only an end user's token until it has found the cell."""
    bob = user_in(1, "bob")
    token, queue = cluster.user_token(bob), f"/v1/users/{bob}/devices/phone"
    assert register(gateway.port, bob, token) == 200

    def responder(token: str) -> str:
        return gateway.ask("PUT", queue, headers=bearer(token)).json["header"]["memberId"]

    until(lambda: responder(token) == "2", "the gateway calls cell 1")
    lease_id = gateway.ask("POST", "/v1/leases", {"ttlMs": 600_000}, bearer(token)).json["lease"]["leaseId"]
    session = gateway.ask("POST", f"{queue}/session", {"leaseId": lease_id}, bearer(token))
    assert session.status == 200, session.body

    def send(name: str, token: str) -> None:
        message = {"messageId": name, "senderId": bob, "userId": bob, "contentType": "CONTENT_TYPE_TEXT"}
        sent = gateway.ask("POST", "/v1/messages", {"message": message | {"payload": "aGk="}}, bearer(token))
        assert sent.status == 200, sent.body

    send("registers", cluster.service_token)
    cluster.pause(1)
    try:
        send("service", cluster.service_token)
        send("user", token)
        with connect(f"ws://{gateway.address}/v1/socket", proxy=None) as socket:
            attach = {
                "attachmentId": 1,
                "userId": bob,
                "deviceId": "phone",
                "epoch": session.json["session"]["epoch"],
            }
            socket.send(json.dumps({"authorization": f"Bearer {token}", "commands": [{"attach": attach}]}))
            text = ""
            while '"user"' not in text:
                text += socket.recv(PATIENCE_S)
            assert '"service"' in text
    finally:
        cluster.resume(1)


def test_the_console_shows_and_moves_shards(cluster: LocalCluster) -> None:
    with (
        front(cluster.endpoints, *tls_flags(cluster.tls), command="console") as console,
        SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.admin_token) as admin,
    ):
        visitor = Visitor(console)
        visitor.go("/login")
        visitor.go("/login", visitor.hidden | {"token": cluster.admin_token})
        page = visitor.go("/cells?id=%3Cb%3E")
        assert all(text in page for text in ("0-511", "512-1023", cluster.endpoint(2), "No move is queued"))
        assert f"&lt;b&gt;</code> is in shard {shard_of('<b>')}," in page
        for form, status in (({"count": "65"}, 400), ({"to": "9"}, 404)):
            visitor.go("/do/move_shards", {"first": "3", "count": "2", "to": "1"} | form)
            assert visitor.status == status

        cluster.pause(2)
        try:
            queued = visitor.do("/do/move_shards", form={"first": "3", "count": "2", "to": "1"})
            assert queued == "The move was queued."
            assert "/do/abort_move?shard=3" in visitor.go("/cells")
            assert "unreachable" in visitor.page
            assert visitor.do("/do/abort_move?shard=3") == "The move was aborted."
        finally:
            cluster.resume(2)
        assert admin.cells.wait_for_moves(PATIENCE_S).owners[3:5] == (0, 0)


def test_dev_keeps_its_data_when_it_restarts_and_grows(tmp_path: Path) -> None:
    ports, bob = free_ports(9), user_in(1, "bob")
    flags = [f"--data-dir={tmp_path}", "--nodes=1", f"--base-port={ports.start}"]
    for run, cells in enumerate((1, 2, 2, 4)):
        with dev(*flags, f"--cells={cells}"):
            gateway = Front(ports[2 * cells], None)
            gateway.token = (tmp_path / "auth" / "admin.token").read_text()
            assert gateway.ask("PUT", f"/v1/users/{bob}/devices/device{run}").status == 200
            assert len(gateway.ask("GET", f"/v1/users/{bob}/devices").json["devices"]) == run + 1
            if cells > 1:
                statuses = gateway.ask("GET", "/v1/cells").json["cells"]
                assert [each["shardCount"] for each in statuses] == [1_024 // cells] * cells
    refused = kvraft("dev", "--auth", *flags)
    assert refused.returncode == exit_codes.DATA_DIRECTORY_REFUSED
    assert "start it with --cells 4" in refused.stderr


@pytest.mark.nightly(covered_by="test_dev_keeps_its_data_when_it_restarts_and_grows")
def test_the_demo_grows_to_four_cells(tmp_path: Path) -> None:
    command = [*KVRAFT, "demo", "--cells", f"--data-dir={tmp_path}"]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=10 * PATIENCE_S, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert "all 7 checks passed" in ran.stdout
