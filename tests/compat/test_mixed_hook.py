"""A new gateway keeps refused content out of the log of release 0.7.0, and throughout its upgrade."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import Cluster
from tests.cluster.support.refused_content import ACCEPTED, refuse_every_kind, stored_words
from tests.cluster.support.routes import Connection
from tests.compat.releases import Tree
from tests.compat.test_upgrade_to_cells import upgrade
from tests.support.fakes.hook_back_end import running_back_end


def test_refused_content_is_not_stored_by_any_version(tmp_path: Path, releases: dict[str, Tree]) -> None:
    cluster = Cluster(tmp_path / "cluster", nodes=1, auth=True)
    cluster.variables = {1: releases["0.7.0"].environment}

    def refuse(*routes: str) -> None:
        with running_back_end(tmp_path) as back_end, secured_front(cluster, *back_end.flags) as gateway:
            token = cluster.user_token("ann", device_id="phone")
            for route in routes:
                with closing(Connection(route, gateway, token)) as connection:
                    refuse_every_kind(connection, route, back_end, "ann", "bob")
        assert stored_words(cluster.directory) == {ACCEPTED}

    async def story() -> None:
        async with cluster:
            async with cluster.client() as service:
                for user in ("ann", "bob"):
                    await service.sessions.register_device(user, "phone")
            await asyncio.to_thread(refuse, "device", "Pipeline", "REST")
            await upgrade(cluster, 1)
            await asyncio.to_thread(refuse, "Connect")

    asyncio.run(story())
