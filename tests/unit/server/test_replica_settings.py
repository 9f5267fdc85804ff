"""How a node's settings follow its memory."""

from __future__ import annotations

import pytest
from structlog.testing import capture_logs

from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.process import memory
from kvraft.server.replica_settings import node_settings

MIB = 1 << 20
OWN_BYTES, PAGE_BYTES, ROW_BYTES = 110 * MIB, 4_096, 256
"""A node without unflushed rows, a page of LMDB, and a typical row in the memory table."""
NODE = {
    "node_id": "1",
    "cluster_name": "chat",
    "data_dir": "/var/lib/kvraft",
    "initial_members": "1=127.0.0.1:7001,127.0.0.1:7002",
}


@pytest.fixture
def settings_with(monkeypatch):
    """Returns the settings of a node that has this much memory and these flags."""

    def settings_with(limit_mib, **flags):
        monkeypatch.setattr(memory, "limit_bytes", lambda: limit_mib * MIB)
        return node_settings(reader.load(ServerConfig, None, {}, NODE | flags))

    return settings_with


@pytest.mark.parametrize("flags", [{}, {"memory_bytes_max": "auto"}])
@pytest.mark.parametrize("limit_mib", [256, 512, 1_024])
def test_the_largest_flush_fits_during_a_rewrite_if_each_row_changes_a_page(settings_with, limit_mib, flags):
    settings = settings_with(limit_mib, **flags)
    unflushed_bytes = settings.memory_bytes_max
    bytes_of_one_file = unflushed_bytes // ROW_BYTES * PAGE_BYTES
    assert OWN_BYTES + unflushed_bytes + 2 * bytes_of_one_file < limit_mib * MIB
    assert settings.table_bytes_max < unflushed_bytes, "writes must continue during a flush"


@pytest.mark.parametrize(
    ("limit_mib", "flags", "expected_mib"),
    [
        (512, {"memory_bytes_max": "256MiB"}, 256),
        (2_048, {}, 128),
    ],
)
def test_only_auto_on_a_small_machine_lowers_the_limit(settings_with, limit_mib, flags, expected_mib):
    with capture_logs() as logs:
        assert settings_with(limit_mib, **flags).memory_bytes_max == expected_mib * MIB
    assert logs == []


def test_a_lowered_limit_is_logged(settings_with):
    with capture_logs() as logs:
        settings_with(512)
    assert [each["memory_bytes_max"] for each in logs] == [8 * MIB]
