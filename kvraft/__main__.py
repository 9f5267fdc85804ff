"""The `kvraft` command: the set-up that must precede slow imports, and then `kvraft.commands.main`."""

from __future__ import annotations

import gc
import os
import sys
import warnings
from itertools import pairwise


def main() -> None:
    """Runs the command line, and ends with its exit code."""
    if not hasattr(os, "fork"):
        sys.exit(
            "kvraft: servers need Linux (or macOS for development); on Windows use WSL. kvctl runs natively."
        )
    is_node_or_gateway = sys.argv[1:2] in (["serve"], ["gateway"])
    # Collections during the imports would take a tenth of the start-up time. Servers lower this later.
    gc.set_threshold(1_000_000 if is_node_or_gateway else 50_000)
    from kvraft.process import inheritance, signals

    inheritance.record()
    signals.handle(is_server=_runs_until_stopped(sys.argv[1:]), reloads=is_node_or_gateway)
    # gRPC's core writes lines of its own to stderr, between ours, and waits until they are taken; what they
    # say comes as exceptions too.
    os.environ["GRPC_VERBOSITY"] = "NONE"
    os.environ.pop("GRPC_TRACE", None)
    # protobuf reads all Base64 with the URL-safe decoder, which warns about "+" and "/" from Python 3.15.
    warnings.filterwarnings("ignore", category=FutureWarning, module="google.protobuf.json_format")
    from kvraft.process.log_output import open_standard_streams

    open_standard_streams()
    import_structlog()
    from kvraft.commands.main import run

    sys.exit(run())


def _runs_until_stopped(arguments: list[str]) -> bool:
    """Returns whether a signal is a regular end of this command. It precedes the import of click."""
    match arguments:
        case ["gateway", *others]:
            return "--check" not in others
        case ["push", *others]:
            words = (word for before, word in pairwise(["", *others]) if before != "--config")
            return {"check", "test", "key"}.isdisjoint(words)
        case ["serve" | "console" | "etcd" | "dev", *_]:
            return True
    return False


def import_structlog() -> None:
    """Imports it without rich, which it would load for tracebacks that are not printed: a fifth of the time
    in which a node starts."""
    sys.modules["rich"] = None  # type: ignore[assignment]  # Python's way to say that there is none
    import structlog  # noqa: F401

    del sys.modules["rich"]


if __name__ == "__main__":
    main()
