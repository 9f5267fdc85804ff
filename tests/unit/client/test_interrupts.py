"""Ctrl-C comes between any two steps of Python, also in the middle of a call."""

from __future__ import annotations

import subprocess
import sys

PATIENCE_S = 60
INTERRUPTED = """
import asyncio, random, signal, sys
from kvraft.client.sync.blocking import LoopThread

def interrupt(signum, frame):
    raise KeyboardInterrupt

async def nothing():
    await asyncio.sleep(0)

signal.signal(signal.SIGALRM, interrupt)
chance = random.Random(1)
thread = LoopThread()
for _ in range(5_000):
    try:
        signal.setitimer(signal.ITIMER_REAL, chance.uniform(1e-6, 3e-4))
        while True:
            thread.run(nothing)
    except KeyboardInterrupt:
        pass
thread.stop()
"""


def test_interrupt_ends_a_sync_call_and_blocks_no_other() -> None:
    ran = subprocess.run(
        [sys.executable, "-c", INTERRUPTED], capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert (ran.returncode, ran.stderr) == (0, "")


UNWOKEN = """
import asyncio, signal, threading
from kvraft.client.sync.blocking import LoopThread

async def wait_forever():
    await asyncio.sleep(0.2)
    signal.pthread_kill(threading.get_ident(), signal.SIGINT)
    await asyncio.Event().wait()

signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    LoopThread().run(wait_forever)
except KeyboardInterrupt:
    print("interrupted")
"""


def test_a_signal_that_does_not_wake_the_caller_still_interrupts_it() -> None:
    """Sending the signal to another thread has the same effect as a signal just before the caller blocks."""
    ran = subprocess.run(
        [sys.executable, "-c", UNWOKEN], capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert (ran.returncode, ran.stdout) == (0, "interrupted\n")
