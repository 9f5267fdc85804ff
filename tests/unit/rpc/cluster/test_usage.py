"""ListLargestOwners."""

from __future__ import annotations

from random import Random

import pytest

from kvraft.api.shards import SHARDS, shard_of
from kvraft.machine import shards
from kvraft.machine.users.core import keys
from kvraft.machine.users.history import history_rows
from kvraft.rpc.cluster import usage
from kvraft.v1.cluster_pb2 import ListLargestOwnersRequest
from tests.unit.rpc.conftest import Failed, Service
from tests.unit.rpc.fake_node import Rows


def test_owners_are_ranked_across_steps_and_snapshots(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(usage, "SLICE_ROWS", 7)
    monkeypatch.setattr(usage, "SNAPSHOT_S", 0)
    rows, random = service.node.state.rows, Random(1)
    users, groups = {}, {}
    for name in map(str, range(20)):  # users and groups have separate namespaces
        of_user = {
            "accounts": [keys.user_key(name)],
            "queues": [keys.entry_key(keys.queue_key(name, "phone"), 1), keys.body_key(name, 1)],
            "history": [history_rows.direct(name, "bob").key(b"e", 1)],
        }
        of_group = {"groups": [keys.group_key(name)], "history": [history_rows.group_log(name).key(b"e", 1)]}
        for sizes, kinds in ((users, of_user), (groups, of_group)):
            rows.update({key: bytes(random.randrange(9_000)) for each in kinds.values() for key in each})
            sizes[name] = {kind: sum(len(key + rows[key]) for key in each) for kind, each in kinds.items()}
    *reports, last = service.call(service.cluster.ListLargestOwners, ListLargestOwnersRequest(limit=3))
    for listed, sizes in ((last.users, users), (last.groups, groups)):
        expected = sorted(((sum(each.values()), name, each) for name, each in sizes.items()), reverse=True)
        assert [(each.size_bytes, each.id, each.bytes_by_kind) for each in listed] == expected[:3]
    progress = [each.progress for each in reports]
    assert progress == sorted(progress)
    assert 0 < progress[-1] < last.progress == 1
    assert [each.done for each in (*reports, last)] == [False] * 17 + [True]
    assert all(view.closed.is_set() for view in service.node.state.views)


@pytest.mark.parametrize("status", [shards.INCOMING, shards.CLEANING])
def test_partial_copies_of_a_moving_shard_are_skipped(status: int) -> None:
    state, table = Rows(), bytearray([shards.OWNED] * SHARDS)
    table[shard_of("ann")] = status
    state.rows.update({shards.TABLE: bytes(table), keys.user_key("ann"): b"", keys.user_key("bob"): b""})
    scan = usage.LargestOwners(10)
    scan.step(state)
    assert [each.id for each in scan.response().users] == ["bob"]


def test_usage_result_limit_is_bounded(service: Service) -> None:
    with pytest.raises(Failed) as raised:
        service.call(service.cluster.ListLargestOwners, ListLargestOwnersRequest(limit=1_001))
    assert (raised.value.reason, raised.value.field) == ("INVALID_ARGUMENT", "limit")
