"""kvctl msg dead"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.options import device_arguments
from kvctl.arguments.parameters import POSITIVE
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.messages import content
from kvctl.printing.output import Columns, show, show_each
from kvctl.settings import Command, Settings


@click.group(cls=CommandGroup)
def dead() -> None:
    """List, redrive and delete dead letters.

    A message becomes a dead letter on its 20th counted failure, so that it does not block later messages.

    \b
    kvctl msg dead list bob phone
    kvctl msg dead redrive bob phone
    """


@dead.command("list", cls=Command)
@device_arguments
@consistency_option
def list_(settings: Settings, *, user_id: str, device_id: str, consistency: library.Consistency) -> None:
    """List a device's dead letters, oldest first.

    \b
    kvctl msg dead list bob phone
    """
    with connect(settings) as client:
        letters = list(client.messages.all_dead_letters(user_id, device_id, consistency=consistency))
    columns: Columns[library.DeadLetter] = {
        "NUMBER": lambda letter: letter.seq,
        "SENDER": lambda letter: letter.message.sender_id,
        "ATTEMPTS": lambda letter: letter.attempts,
        "REASON": lambda letter: letter.reason,
        "MESSAGE": lambda letter: content(letter.message, hexadecimal=settings.hex),
    }
    show_each(settings, letters, columns)


@dead.command(cls=Command)
@device_arguments
@click.argument("seqs", metavar="[NUMBER]...", nargs=-1, type=POSITIVE)
def redrive(settings: Settings, *, user_id: str, device_id: str, seqs: tuple[int, ...]) -> None:
    """Move dead letters back to the end of the queue.

    Without sequence numbers, redrives all dead letters of the device.

    \b
    kvctl msg dead redrive bob phone
    """
    with connect(settings) as client:
        done = client.messages.redrive(user_id, device_id, seqs)
    left = f"; {done.left} remain because the queue is full" if done.left else ""
    show(settings, done, f"redriven {done.redriven}{left}")


@dead.command(cls=Command)
@device_arguments
@click.argument("seqs", metavar="[NUMBER]...", nargs=-1, type=POSITIVE)
def delete(settings: Settings, *, user_id: str, device_id: str, seqs: tuple[int, ...]) -> None:
    """Delete dead letters.

    Without sequence numbers, deletes all dead letters of the device.

    \b
    kvctl msg dead delete bob phone
    """
    with connect(settings) as client:
        done = client.messages.delete_dead_letters(user_id, device_id, seqs)
    show(settings, done, f"deleted {done.deleted}")
