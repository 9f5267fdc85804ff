"""The entry point of `kvctl` and `python -m kvctl`."""

from __future__ import annotations

import gc
import os
import warnings
from typing import NoReturn

# Most commands are over before there is garbage worth looking for, and looking at all that is imported would
# be a fifth of their time.
gc.set_threshold(200_000)

from kvctl.process import deferred, signals, streams  # noqa: E402
from kvraft.process import inheritance  # noqa: E402


def main() -> NoReturn:
    """Runs the command line of the process."""
    inheritance.record()
    # protobuf reads all Base64 with the URL-safe decoder, which warns about "+" and "/" from Python 3.15.
    warnings.filterwarnings("ignore", category=FutureWarning, module="google.protobuf.json_format")
    deferred.install()
    streams.prepare()
    with signals.raised():
        try:
            code = _run()
            streams.flush()
        except KeyboardInterrupt as interrupt:  # during imports, or while an earlier signal is being handled
            code = 128 + signals.signal_of(interrupt)
        # Nothing is held any more: what the interpreter would take apart one by one, the kernel does at once.
        os._exit(code)


def _run() -> int:
    from kvctl.root import kvctl

    try:
        kvctl(prog_name="kvctl")
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else 0
    return 0


if __name__ == "__main__":
    main()
