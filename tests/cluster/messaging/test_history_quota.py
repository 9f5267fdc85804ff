"""A history quota on a real node: the alarm, the refusal and the operator's remedies."""

from __future__ import annotations

import pytest

from kvraft.client import AlarmKind, Retention, SyncClient, errors
from kvraft.testing import LocalCluster

LARGE = bytes(60_000)


def test_a_full_history_raises_an_alarm_and_then_refuses() -> None:
    with LocalCluster() as cluster, SyncClient(cluster.endpoints) as client:

        def send(count: int) -> None:
            for _ in range(count):
                client.messages.send("ann", to="bob", payload=LARGE, keep_history=True)

        def alarms() -> list[str]:
            return [each.message for each in client.cluster.alarms() if each.kind is AlarmKind.HISTORY_QUOTA]

        found = client.admin.quotas()
        assert (found.quotas.user_history_bytes, found.quotas.group_history_bytes) == (1 << 30, 1 << 30)
        assert (found.evict_history, found.evict_reactions) == (False, False)
        assert found.history_retention == Retention()

        for user_id in ("ann", "bob"):
            client.sessions.register_device(user_id, "phone")
        client.admin.update_quotas(user_history_bytes=1 << 20)
        send(13)
        assert alarms() == []
        send(3)
        assert "user 'ann'" in alarms()[0]
        with pytest.raises(errors.ResourceExhausted) as refused:
            send(1)
        assert refused.value.reason == "HISTORY_FULL"
        assert client.admin.user_status("bob").history_bytes > 16 * len(LARGE)

        assert client.admin.update_quotas(evict_history=True).evict_history
        send(3)
        assert alarms() == []
        assert client.admin.user_status("bob").history_bytes <= 1 << 20
