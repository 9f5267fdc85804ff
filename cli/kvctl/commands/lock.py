"""kvctl lock"""

from __future__ import annotations

import math
from contextlib import AsyncExitStack

import click

from kvctl import library
from kvctl.arguments.options import held_ttl_option, wait_option
from kvctl.cluster.connection import checked, connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, exit_at_once, unavailable_error
from kvctl.process import children, signals
from kvctl.settings import Command, Settings

_LINGER_S = 0.5
"""A process that exits this soon after the command, such as a `tee` for its output, still has the lock."""
_GRACE_S = 1.0
"""After --wait, the cluster has this long to answer, and as long again to remove kvctl from the queue."""


class _NameAndCommand(Command):
    """A command of the form `NAME COMMAND...`, whose own options may precede or follow NAME. Those from the
    first word of COMMAND on are COMMAND's."""

    allow_interspersed_args = False

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        name = self._skip_options(args, 0)
        end = self._skip_options(args, name + 1)
        if name < len(args) and args[name] != "--":
            options = [*args[:name], *args[name + 1 : end]]
            # If the last option lacks its value, it must not take NAME instead.
            args = options if end > len(args) else [*options, args[name], *args[end:]]
        return super().parse_args(ctx, args)

    def _skip_options(self, args: list[str], position: int) -> int:
        """Returns the position of the next word that is neither an option nor an option's value."""
        options = [each for each in self.params if isinstance(each, click.Option)]
        with_value = {name for each in options if not each.is_flag for name in each.opts}
        while position < len(args) and args[position].startswith("-") and args[position] not in ("-", "--"):
            position += 2 if args[position] in with_value else 1
        return position


@click.command(cls=_NameAndCommand)
@held_ttl_option(help="Lease TTL: how long the lock stays held if kvctl crashes.")
@wait_option(
    default=None,
    help="Exit with code 11 if the lock is still busy after this many seconds, or at most 2 s later with "
    "code 3 if the cluster does not respond. 0 tries once, within --timeout (default: no limit).",
)
@click.option(
    "--wait-for-children/--no-wait-for-children",
    default=True,
    help="Also hold the lock for the processes that COMMAND leaves in the background (the default), or let "
    "them run without it, as a server that COMMAND starts.",
)
@click.argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def lock(
    settings: Settings,
    *,
    ttl_s: float,
    wait_s: float | None,
    wait_for_children: bool,
    name: str,
    command: tuple[str, ...],
) -> None:
    """Run a command while holding a distributed lock.

    Waits for the lock NAME, runs COMMAND and releases the lock. Exits with the command's exit code, or 128
    plus the number of the signal that terminated it.

    SIGINT, SIGTERM and SIGHUP are forwarded to the command and its children, and the lock is held until they
    have all exited. They are killed if kvctl is killed. If the lock is lost, kvctl kills them and exits with
    code 8.

    A lock alone cannot guarantee mutual exclusion. The command's environment contains KVRAFT_FENCING_TOKEN,
    which increases with each holder. The protected resource should reject tokens lower than the highest it
    has seen.

    \b
    kvctl lock nightly-report -- ./report --verbose
    kvctl lock nightly-report --wait 0 -- ./report
    kvctl lock --ttl 30 deploy -- sh -c 'deploy --fence $KVRAFT_FENCING_TOKEN'
    """
    if command[0] == "--":
        command = command[1:]
    if not command:
        raise click.UsageError("specify a command to run under the lock")

    async def run_locked() -> int:
        async with connect_async(settings) as client, AsyncExitStack() as stack:
            with checked():
                named = client.lock(name, ttl_s=ttl_s, wait_s=wait_s)
            if wait_s is None:
                await stack.enter_async_context(named)
            else:
                await _acquire_within(wait_s or settings.timeout_s, named, stack, settings)
            return await _run(named, command, math.inf if wait_for_children else _LINGER_S)

    click.get_current_context().exit(signals.run(run_locked()))


async def _acquire_within(
    limit_s: float, lock: library.Lock, stack: AsyncExitStack, settings: Settings
) -> None:
    """Enters the lock, or else ends kvctl in time. At a hung node, each call would take a whole --timeout,
    including those that give up the place in the queue. That place then expires with its lease."""
    import asyncio

    no_response = unavailable_error(
        f"the lock {lock.name!r} was not acquired within {limit_s:g} s, because the cluster did not respond "
        "in time; see 'kvctl health'",
        "DEADLINE_EXCEEDED",
    )
    loop = asyncio.get_running_loop()
    last_resort = loop.call_later(limit_s + 2 * _GRACE_S, exit_at_once, settings, no_response)
    timeout = asyncio.timeout(limit_s + _GRACE_S)
    try:
        async with timeout:
            await stack.enter_async_context(lock)
    except TimeoutError as error:
        if timeout.expired():
            raise no_response from None
        raise Failure(str(error), exit_code=ExitCode.LOCK_BUSY, reason="LOCK_BUSY") from None
    last_resort.cancel()


async def _run(lock: library.Lock, command: tuple[str, ...], linger_s: float) -> int:
    variables = {"KVRAFT_FENCING_TOKEN": str(lock.fencing_token)}
    outcome = await children.run_async(
        command, variables, remaining_s=lambda: lock.remaining_s, linger_s=linger_s
    )
    if outcome.is_expired:
        raise library.LeaseLost(
            f"the command was killed, because lease {lock.lease_id} was revoked or was not renewed in time"
        )
    return outcome.exit_code
