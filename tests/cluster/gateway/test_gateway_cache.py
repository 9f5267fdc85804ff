"""Keys in the memory of a gateway."""

from __future__ import annotations

from urllib.request import urlopen

from kvraft.client import Access, Grant, KeyRange, SyncClient
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import until

OLD = "consistency=CONSISTENCY_STALE"


def test_stale_reads_are_served_from_the_gateway_cache() -> None:
    (port,) = free_ports(1)

    def reads(result: str) -> int:
        with urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
            name = f'kvraft_gateway_cache_reads_total{{result="{result}"}} '
            return int(
                sum(float(line[len(name) :]) for line in answer.read().decode().splitlines() if name in line)
            )

    with (
        LocalCluster() as cluster,
        front(cluster.endpoints, "--cache=config/", f"--metrics-address=127.0.0.1:{port}") as gateway,
    ):
        gateway.ask("PUT", "/v1/keys/config/a", "1")
        gateway.ask("PUT", "/v1/keys/config/b", "1")

        def read(key: str) -> bytes:
            return gateway.ask("GET", f"/v1/keys/config/{key}?{OLD}").body

        until(lambda: read("a") == b"1" and reads("hit") > 0, "it is in memory")
        for refused in (f"a?{OLD}&minRevision=1", f"{'a' * 480}?{OLD}"):
            assert gateway.ask("GET", f"/v1/keys/config/{refused}").status == 400, "as nodes do"
        revision = gateway.ask("PUT", "/v1/keys/config/a", "2").headers["ETag"].strip('"')
        newer = f"consistency=CONSISTENCY_AT_LEAST&minRevision={revision}"
        assert gateway.ask("GET", f"/v1/keys/config/a?{newer}").body == b"2"
        gateway.ask("DELETE", "/v1/keys/config/b")
        until(lambda: b"KEY_NOT_FOUND" in read("b"), "the deletion is seen")
        gateway.ask("PUT", "/v1/keys/config/a?owner=ann", "ann's")
        assert gateway.ask("GET", f"/v1/keys/config/a?{OLD}&owner=ann").body == b"ann's"
        assert gateway.ask("GET", f"/v1/keys/config/a?{OLD}&owner=ben").status == 404
        revision = gateway.ask("PUT", "/v1/keys/config/c?ttl=600s", "3").headers["ETag"].strip('"')
        hits, at_least = (
            reads("hit"),
            f"/v1/keys/config/a?consistency=CONSISTENCY_AT_LEAST&minRevision={revision}",
        )
        until(lambda: gateway.ask("GET", at_least).status == 200 and reads("hit") > hits, "it is in memory")
        hits = reads("hit")
        assert read("c") == b"3"
        assert reads("hit") == hits, "only a node knows whether it has expired"
        hits, misses = reads("hit"), reads("miss")
        assert gateway.ask("GET", "/v1/keys/config/a").body == b"2"
        assert gateway.ask("GET", f"/v1/keys/other?{OLD}").status == 404
        assert (reads("hit"), reads("miss")) == (hits, misses), "they were not for the memory to answer"
        for node_id in cluster.node_ids:
            cluster.kill(node_id)
        assert read("a") == b"2"
        assert reads("hit") == hits + 1


def test_gateway_cache_enforces_read_permissions() -> None:
    with LocalCluster(1) as cluster, SyncClient(cluster.endpoints) as client:
        client.kv.put(b"config/a", b"1")
        client.auth.update_role("reader", [Grant(Access.READ, KeyRange.prefix(b"config/"))])
        client.auth.update_principal("app", ["reader"])
        client.auth.update_principal("other", [])
        client.auth.update_principal("root", ["admin"])
        root_token = client.auth.create_token("root").token
        app, other = (
            {"Authorization": f"Bearer {client.auth.create_token(name).token}"} for name in ("app", "other")
        )
        client.auth.enable()
        with (
            front(cluster.endpoints, "--cache=config/") as gateway,
            SyncClient(cluster.endpoints, token=root_token) as root,
        ):
            for _ in range(20):
                assert gateway.ask("GET", f"/v1/keys/config/a?{OLD}", headers=app).body == b"1"
                assert gateway.ask("GET", f"/v1/keys/config/a?{OLD}", headers=other).status == 403
                assert gateway.ask("GET", f"/v1/keys/config/a?{OLD}").status == 401
            root.auth.update_principal("app", [])
            until(
                lambda: gateway.ask("GET", f"/v1/keys/config/a?{OLD}", headers=app).status == 403,
                "what may not be read any more is forgotten",
            )
