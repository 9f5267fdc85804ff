"""What goes from the log and from the history, and what a follower that keeps up has still to be sent."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.node.disk.maintenance import LAG_MAX, Maintenance
from kvraft.node.settings import NodeSettings
from kvraft.raft.types import Fullness, Index
from kvraft.storage.interfaces import DiskSpace, StateUsage

APPLIED = 1_000
NOW_MS = 60_000
MIB = 1 << 20


class Log:
    """Drops all that it may."""

    def __init__(self) -> None:
        self.asked: list[int] = []

    def plan_compaction(self, index: Index, _: int) -> Index:
        self.asked.append(index)
        return Index(0)


def follower(match_index: int, heard_ms: int = NOW_MS) -> SimpleNamespace:
    return SimpleNamespace(match_index=match_index, last_heard_ms=heard_ms)


@pytest.mark.parametrize(
    ("followers", "goes"),
    [
        ([], APPLIED),
        ([follower(APPLIED), follower(APPLIED)], APPLIED),
        ([follower(APPLIED), follower(APPLIED - 3)], APPLIED - 3),
        ([follower(APPLIED - LAG_MAX), follower(APPLIED - 3)], APPLIED - LAG_MAX),
        ([follower(APPLIED - LAG_MAX - 1)], APPLIED),  # it is far behind, and is sent the state
        ([follower(APPLIED - 3, heard_ms=0)], APPLIED),  # it is away
    ],
)
def test_compaction_keeps_entries_that_an_active_follower_lacks(
    monkeypatch: pytest.MonkeyPatch, followers: list[SimpleNamespace], goes: int
) -> None:
    monkeypatch.setattr(Maintenance, "reset_erasures", lambda _: None)
    raft = SimpleNamespace(
        applied_index=APPLIED,
        compactable_index=APPLIED,
        first_log_index=1,
        followers=dict(enumerate(followers, start=2)),
    )
    replica: Any = SimpleNamespace(
        settings=NodeSettings(), raft=raft, store=SimpleNamespace(flushed_index=APPLIED), now_ms=NOW_MS
    )
    log: Any = Log()
    Maintenance(replica, log, disk=SimpleNamespace(), now_ms=NOW_MS)._compact()  # type: ignore[arg-type]
    assert log.asked == [goes]


@pytest.mark.parametrize(
    ("free", "before", "limit", "trims"),
    [
        (300, Fullness.FULL, 16, False),
        (260, Fullness.ROOMY, 6, False),
        (260, Fullness.FULL, 0, True),  # it takes no writes, so nothing but this would free its disk
        (255, Fullness.ROOMY, 0, True),
    ],
)
def test_a_node_that_refuses_writes_keeps_no_history(
    monkeypatch: pytest.MonkeyPatch, free: int, before: Fullness, limit: int, trims: bool
) -> None:
    monkeypatch.setattr(Maintenance, "reset_erasures", lambda _: None)
    monkeypatch.setattr(Maintenance, "_compact", lambda _: None)
    limits: list[int] = []
    store = SimpleNamespace(
        usage=StateUsage(rows_bytes=0, reusable_bytes=0, history_bytes=20 * MIB),
        history=SimpleNamespace(limit_bytes=limits.append),
        lacks_space=False,
        memory_bytes=0,
    )
    frozen: list[bool] = []
    store.freeze = lambda *, trims_history: frozen.append(trims_history) or True
    replica: Any = SimpleNamespace(
        settings=NodeSettings(),
        growth=SimpleNamespace(measured=before),
        store=store,
        is_amid_entry=False,
        now_ms=0,
    )
    log: Any = SimpleNamespace(size_bytes=0)
    disk: Any = SimpleNamespace(flush_state=lambda _: None)
    replica.damage, store.rewrite = "", None
    maintenance = Maintenance(replica, log, disk, now_ms=0)
    space = DiskSpace(total_bytes=1_000 * MIB, free_bytes=free * MIB)
    maintenance.measured(space, reserve_bytes=256 * MIB, quota_bytes=0)
    maintenance.rewrite_if_due = lambda _: None
    maintenance.flush_if_due(NOW_MS)
    assert (limits, frozen) == ([limit * MIB], [trims])
