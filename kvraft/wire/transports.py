"""The choice between the two gRPC transports of a node: `kvraft.transport` on libnghttp2, and grpcio."""

from __future__ import annotations

from functools import cache
from typing import Literal

TransportSetting = Literal["auto", "nghttp2", "grpcio"]
Transport = Literal["nghttp2", "grpcio"]


@cache
def why_unavailable() -> str:
    """Returns why the nghttp2 transport cannot be used; empty if it can."""
    try:
        import kvraft.transport.nghttp2  # noqa: F401
    except ModuleNotFoundError:
        return (
            "its extension is not built; install a manylinux wheel of kvraft, "
            "or install a C compiler and libnghttp2 and reinstall kvraft"
        )
    except ImportError as error:
        return f"its extension cannot be loaded: {error}"
    return ""


def select(setting: TransportSetting) -> Transport:
    """Returns the transport that a setting stands for on this machine."""
    if setting == "auto":
        return "grpcio" if why_unavailable() else "nghttp2"
    return setting
