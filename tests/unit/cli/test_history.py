"""kvctl history, for what its scripts cannot set up."""

from __future__ import annotations

import json

from kvraft.machine import features
from tests.unit.cli.served import serving


def test_the_history_shows_the_counts_of_reactions() -> None:
    with serving() as served, served.client() as client:
        client.cluster.finalize_upgrade()
        served.node.node.told.feature_level = features.LATEST
        for user_id in ("ann", "bob"):
            client.sessions.register_device(user_id, "phone")
        revision = client.messages.send("ann", to="bob", text="hi", keep_history=True).header.revision
        client.history.react("ann", revision, "\x1b", peer="bob")
        client.history.react("bob", revision, "👍", peer="ann")
        assert served.run("history", "show", "bob", "ann").output.endswith("ann: hi  [\\x1b 1, 👍 1]\n")
        reactions = json.loads(served.run("history", "show", "bob", "ann", "-o", "json").output)["reactions"]
    assert (reactions["total"], reactions["own_value"]) == (2, "👍")
    assert [(each["value"], each["count"]) for each in reactions["counts"]] == [("\x1b", 1), ("👍", 1)]
