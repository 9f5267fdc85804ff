"""A missing or partly installed tracing extra is a configuration error."""

from __future__ import annotations

import sys

import pytest

from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.config.values import ConfigError

FLAGS = {
    "node_id": "1",
    "cluster_name": "chat",
    "data_dir": "data",
    "initial_members": "1=127.0.0.1:1,127.0.0.1:2",
    "tracing_endpoint": "http://127.0.0.1:3",
}


@pytest.mark.parametrize(
    ("module", "package"),
    [
        ("opentelemetry", "opentelemetry-sdk"),
        ("opentelemetry.sdk", "opentelemetry-sdk"),
        ("opentelemetry.exporter.otlp.proto.http", "opentelemetry-exporter-otlp-proto-http"),
    ],
)
def test_missing_tracing_package_is_reported(
    module: str, package: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    reader.load(ServerConfig, None, {}, FLAGS)
    for name in [name for name in sys.modules if name.startswith(f"{module}.")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, module, None)
    with pytest.raises(ConfigError, match=rf"needs {package}: .*\[tracing\]"):
        reader.load(ServerConfig, None, {}, FLAGS)
