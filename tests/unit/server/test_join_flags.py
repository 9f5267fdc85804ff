"""The command that `kvctl member add` prints gives the new node the settings of the others."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvraft.commands.main import serve
from kvraft.config.flags import read_flags
from kvraft.config.settings import ServerConfig
from kvraft.server.join_flags import join_flags

OWN = ["--node-id=1", "--cluster-name=chat", "--data-dir=/data", "--initial-member=1=[::1]:7001,[::1]:7002"]


def config_of(*flags: str) -> ServerConfig:
    with serve.make_context("serve", [*OWN, *flags]) as context:
        return read_flags(ServerConfig, context.params)


@pytest.mark.parametrize(
    "flags",
    [
        "--insecure --no-require-auth --lease-reads --election-timeout-ms=3s --memory-bytes-max=1GiB",
        "--media-store=s3://media/chat --media-s3-endpoint=https://s3.test --media-quota-bytes=0",
        "--backup-directory=/mnt/backups --backup-key-file={key} --backup-keep=last=2,daily=3",
        "--backup-directory=/mnt/backups --backup-key-file={key} --backup-archive-interval-ms=0",
        "--flush-interval-ms=2s --flush-replay-ms=5s --erasure-delay-ms=0 --tracing-ratio=0.25",
    ],
)
def test_the_flags_reproduce_the_configuration(tmp_path: Path, flags: str) -> None:
    (key := tmp_path / "my key").write_bytes(bytes(32))
    config = config_of(*(each.format(key=key) for each in flags.split()))
    assert config_of(*join_flags(config)) == config


def test_defaults_and_the_nodes_own_addresses_are_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KVRAFT_TRANSPORT", raising=False)  # the nightly run sets it
    assert join_flags(config_of("--ops-address=[::1]:9601", "--local-socket=/run/own.sock")) == []


def test_a_setting_that_may_hold_a_password_gets_a_placeholder() -> None:
    config = config_of(
        "--backup-directory=/mnt/backups",
        "--backup-command=upload --password secret",
        "--tracing-endpoint=https://me:secret@traces.test",
    )
    assert {"--backup-command=COMMAND", "--tracing-endpoint=URL"} <= set(join_flags(config))
