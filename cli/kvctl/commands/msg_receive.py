"""kvctl msg receive"""

from __future__ import annotations

import time
from itertools import islice

import click

from kvctl.arguments.command_lines import split_exec
from kvctl.arguments.options import device_arguments
from kvctl.cluster.connection import checked, connect
from kvctl.printing.messages import show_delivery
from kvctl.process import signals, streams
from kvctl.settings import Command, Settings
from kvraft.api.limits import MESSAGE_LEASE_MS_DEFAULT, MESSAGE_LEASE_S_MAX, NACK_DELAY_S_MAX
from kvraft.config.values import seconds


@click.command(cls=Command)
@device_arguments
@click.option("--follow", "-f", is_flag=True, help="Keep receiving new messages until Ctrl-C.")
@click.option(
    "--count",
    type=click.IntRange(1, 2**31 - 1),
    metavar="MESSAGES",
    help="Exit after this many deliveries, and leave the other messages queued.",
)
@click.option(
    "--exec",
    "command",
    metavar="COMMAND",
    help="Run this command for each message, one at a time, and acknowledge the message only if it succeeds.",
)
@click.option(
    "--retry-delay",
    "retry_delay_s",
    type=seconds(at_most=NACK_DELAY_S_MAX),
    help="Join a pool of workers. If COMMAND fails, continue with other messages, and retry this one after "
    "the delay. Each message becomes a dead letter on its 20th failure.",
)
@click.option(
    "--lease",
    "lease_s",
    type=seconds(2, MESSAGE_LEASE_S_MAX),
    help="With --retry-delay, the time after which the pool gets the message of a worker that has died "
    "(default 30s).",
)
@click.option(
    "--window",
    type=click.IntRange(1, 256),
    default=100,
    show_default=True,
    metavar="MESSAGES",
    help="Maximum number of unacknowledged messages in flight. With --exec, it is always 1.",
)
def receive(
    settings: Settings,
    *,
    user_id: str,
    device_id: str,
    follow: bool,
    count: int | None,
    command: str | None,
    retry_delay_s: float | None,
    lease_s: float | None,
    window: int,
) -> None:
    """Print or process a device's messages.

    Acknowledged messages are deleted from the queue. Without --follow, exits when the messages that were
    queued at its start are gone. Opens a session for the device, replacing any existing one, and exits with
    code 1 if the device then connects elsewhere. With --retry-delay, it leases messages instead, so several
    workers can share the queue. The device must then have no session.

    A message is acknowledged once it is printed and, except on Windows, has been read from the pipe, or on
    Linux from the Unix socket. A reader that buffers its input, as Node does, can still lose it. With --exec,
    it is acknowledged only once it has been processed.

    The --exec command runs without a shell and receives the raw payload on stdin. Its environment contains
    KVRAFT_MESSAGE_ID, KVRAFT_MESSAGE_SENDER, KVRAFT_MESSAGE_SEQ, KVRAFT_MESSAGE_ATTEMPT and
    KVRAFT_MESSAGE_MEDIA (a URI, or empty). Events, receipts and ephemeral messages are printed instead.

    If the command fails, its message stays queued and kvctl exits with code 7. With --retry-delay, it does so
    only at the end, if a message has never succeeded. A termination signal is forwarded to the command, whose
    message stays queued. The command is killed if kvctl can no longer acknowledge its message.

    \b
    kvctl msg receive bob phone
    kvctl msg receive bob phone --count 1 -o json
    kvctl msg receive bob tablet --follow
    kvctl msg receive bob phone --exec './handle --quick' --retry-delay 30
    """
    if lease_s is not None and retry_delay_s is None:
        raise click.UsageError("--lease needs --retry-delay")
    if command is None:
        if retry_delay_s is not None:
            raise click.UsageError("--retry-delay needs --exec")
        _print_each(settings, (user_id, device_id), follow=follow, count=count, window=window)
        return
    from kvctl.cluster.worker import Worker

    worker = Worker(settings, split_exec(command), follow=follow, count=count)
    if retry_delay_s is None:
        signals.run(worker.consume_in_order(user_id, device_id))
    else:
        lease_s = lease_s or MESSAGE_LEASE_MS_DEFAULT / 1_000
        signals.run(worker.join_pool(user_id, device_id, retry_delay_s=retry_delay_s, lease_s=lease_s))


def _print_each(
    settings: Settings, device: tuple[str, str], *, follow: bool, count: int | None, window: int
) -> None:
    with connect(settings, register=True) as client:
        with checked():
            receiver = client.messages.receive(
                *device, window_messages=min(window, count or window), until_empty=not follow
            )
        with receiver:
            # Named, so that `with` closes it: a signal during its finalizer would print a traceback.
            messages = iter(receiver)
            for number, message in enumerate(islice(messages, count), 1):
                with signals.postponed():  # a printed message must not be printed again by the next run
                    show_delivery(settings, message.delivery)
                    for pause_s in streams.pauses_until_read():
                        time.sleep(pause_s)
                    message.ack_soon()
                if number == count:
                    message.ack()  # reports a failure, which closing the receiver would not
