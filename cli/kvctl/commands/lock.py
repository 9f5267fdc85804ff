"""kvctl lock"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import click

from kvctl.arguments.options import held_ttl_option
from kvctl.cluster.connection import checked, connect_async
from kvctl.process.children import exit_code_of, pass_on, start
from kvctl.process.signals import run as run_async
from kvctl.process.signals import signal_of_cancellation
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Lock


@click.command(cls=Command, context_settings={"allow_interspersed_args": False})
@held_ttl_option(help="Lease TTL in seconds: how long the lock stays held if kvctl crashes.")
@click.argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@pass_settings
def lock(settings: Settings, *, ttl_s: float, name: str, command: tuple[str, ...]) -> None:
    """Run a command while holding a distributed lock.

    Waits for the lock NAME, runs COMMAND and releases the lock. Exits with the command's exit code, or 128
    plus the number of the signal that terminated it. SIGINT, SIGTERM and SIGHUP are forwarded. If the lock is
    lost, kvctl kills the command and exits with code 8.

    A lock alone cannot guarantee mutual exclusion. The command's environment contains KVRAFT_FENCING_TOKEN,
    which increases with each holder. The protected resource should reject tokens lower than the highest it
    has seen.

    \b
    kvctl lock nightly-report -- ./report --verbose
    kvctl lock --ttl 30 deploy -- sh -c 'deploy --fence $KVRAFT_FENCING_TOKEN'
    """
    if command[0] == "--":
        command = command[1:]
    if not command:
        raise click.UsageError("specify a command to run under the lock")
    click.get_current_context().exit(run_async(_run_locked(settings, name, ttl_s, command)))


async def _run_locked(settings: Settings, name: str, ttl_s: float, command: tuple[str, ...]) -> int:
    async with connect_async(settings) as client:
        with checked():
            named = client.lock(name, ttl_s=ttl_s)
        async with named as lock:
            return await _run(lock, command)


async def _run(lock: Lock, command: tuple[str, ...]) -> int:
    environment = {**os.environ, "KVRAFT_FENCING_TOKEN": str(lock.fencing_token)}
    process = start(command, environment)
    ended = asyncio.create_task(asyncio.to_thread(process.wait))
    lost = asyncio.create_task(lock.lost.wait())
    while not ended.done() and not lost.done():
        try:
            await asyncio.wait((ended, lost), return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError as cancelled:
            # The child's exit code reports the outcome.
            pass_on(process, signal_of_cancellation(cancelled))
    lost.cancel()
    if not ended.done():
        process.kill()
    return exit_code_of(await ended)
