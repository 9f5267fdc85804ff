"""The `kvraft` command: the set-up that must precede slow imports, and then `kvraft.commands.main`."""

from __future__ import annotations

import gc
import os
import sys


def main() -> None:
    """Runs the command line, and ends with its exit code."""
    if not hasattr(os, "fork"):
        sys.exit(
            "kvraft: servers need Linux (or macOS for development); on Windows use WSL. kvctl runs natively."
        )
    is_server = sys.argv[1:2] in (["serve"], ["gateway"])
    # Collections during the imports would take a tenth of the start-up time. Servers lower this later.
    gc.set_threshold(1_000_000 if is_server else 50_000)
    from kvraft.process import signals

    signals.handle(reloads=is_server)
    # gRPC's core writes lines of its own to stderr, between ours, and waits until they are taken; what they
    # say comes as exceptions too.
    os.environ["GRPC_VERBOSITY"] = "NONE"
    os.environ.pop("GRPC_TRACE", None)
    from kvraft.process.log_output import open_standard_streams

    open_standard_streams()
    import_structlog()
    from kvraft.commands.main import run

    sys.exit(run())


def import_structlog() -> None:
    """Imports it without rich, which it would load for tracebacks that are not printed: a fifth of the time
    in which a node starts."""
    sys.modules["rich"] = None  # type: ignore[assignment]  # Python's way to say that there is none
    import structlog  # noqa: F401

    del sys.modules["rich"]


if __name__ == "__main__":
    main()
