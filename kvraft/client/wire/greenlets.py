"""Detects the monkey patches of gevent and eventlet under which a call would never return.

`grpc.aio` waits for events in C, in a thread that it starts with the first channel. If that thread is a
greenlet, no other greenlet runs again, and no timeout fires.
"""

from __future__ import annotations

import asyncio
import selectors
import sys

_THREAD_STARTERS = ("_start_new_thread", "_start_joinable_thread")  # the second since Python 3.13


def thread_patcher() -> str | None:
    """Returns the name of the library that has replaced threads with greenlets, if any."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent and any(gevent.is_object_patched("threading", name) for name in _THREAD_STARTERS):
        return "gevent"
    if (eventlet := sys.modules.get("eventlet.patcher")) and eventlet.is_monkey_patched("thread"):
        return "eventlet"
    return None


def selector_patcher(loop: asyncio.AbstractEventLoop) -> str | None:
    """Returns "gevent" if a new loop has its selector, which works only in the thread that created it."""
    is_patched = selectors.DefaultSelector.__module__.startswith("gevent.")
    return "gevent" if is_patched and isinstance(loop, asyncio.SelectorEventLoop) else None


def unsupported(library: str) -> RuntimeError:
    """Returns the error for a call in a process that `library` has patched."""
    stubs = ", or the stubs in kvraft.v1 after grpc.experimental.gevent.init_gevent()"
    return RuntimeError(
        f"the kvraft client cannot run under {library}'s monkey patching, where its calls would hang. Use "
        "threads or processes (gunicorn -k gthread, celery -P threads or -P prefork). To keep "
        f"{library}, use the gateway's REST API{stubs if library == 'gevent' else ''}"
    )
