"""Runs coroutine tests, and checks that none leaves a reference cycle or an unhandled error.

Tests use a simulated clock and in-memory connections, unless their module sets `USES_SOCKETS`.
"""

from __future__ import annotations

import asyncio
import gc
import inspect

import pytest
import uvloop

from tests.support.fakes.servers import needs_nghttp2

PATIENCE_S = 60


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    from tests.unit.transport import simulated

    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    run = _run_with_sockets if getattr(pyfuncitem.module, "USES_SOCKETS", False) else simulated.run
    gc.collect(0)
    gc.disable()
    try:
        run(simulated.checked(test(**arguments)))
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect(0)
        cyclic = {type(each).__name__ for each in gc.garbage if isinstance(each, simulated.PER_CALL_TYPES)}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()
    assert not cyclic, "only the garbage collector frees these, and a node runs it rarely"
    return True


def _run_with_sockets(test) -> None:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(asyncio.wait_for(test, PATIENCE_S))


def pytest_pycollect_makemodule(module_path, parent):
    return _Skipped.from_parent(parent, path=module_path) if needs_nghttp2.args[0] else None


class _Skipped(pytest.Module):
    """A module that cannot be imported without the binding."""

    def collect(self):
        pytest.skip(needs_nghttp2.kwargs["reason"])
