"""Detects whether the `tracing` extra is installed, without loading it."""

from __future__ import annotations

from importlib.util import find_spec

# `opentelemetry` is a namespace package: any one of its distributions makes it importable.
_PACKAGES = {
    "opentelemetry.sdk.trace": "opentelemetry-sdk",
    "opentelemetry.exporter.otlp.proto.http": "opentelemetry-exporter-otlp-proto-http",
}


def missing_package() -> str | None:
    """Returns the first required package that is not installed, if any."""
    for module, package in _PACKAGES.items():
        try:
            if find_spec(module) is None:
                return package
        except ModuleNotFoundError:
            return package
    return None
