"""kvctl device directory"""

from __future__ import annotations

import json

from kvraft.client import SyncClient
from kvraft.machine import features
from tests.unit.cli.served import run_at, serving


def test_a_directory_shows_fingerprints_and_in_json_the_keys() -> None:
    with serving() as served:
        served.node.node.told.feature_level = features.LATEST
        served.node.node.lead()
        with SyncClient(served.node.endpoints) as client:
            for user_id in ("ann", "bob"):
                client.sessions.register_device(user_id, "phone")
            client.groups.create("team", "ann", member_ids=["bob"])
            client.prekeys.upload("bob", "phone", identity_key=b"abc")
            version = client.prekeys.directory("ann", group="team").version
        text = run_at(served.node.endpoints, "device", "directory", "ann", "bob").stdout
        shown = run_at(served.node.endpoints, "device", "directory", "ann", "team", "--group", "-o", "json")
    assert text.split() == ["USER", "DEVICE", "FINGERPRINT", "bob", "phone", "ba7816bf8f01cfea"]
    result = json.loads(shown.stdout)
    assert (result["version"], result["devices"][0]["identity_key_b64"]) == (version, "YWJj")
