"""kvctl status"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.endpoints import answered, healths, objects_of, unreachable
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.output import Columns, Table, show
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import KvraftError, Status

COLUMNS: Columns[tuple[str, Status | KvraftError]] = {
    "ENDPOINT": lambda row: row[0],
    "ID": answered(lambda each: each.header.member_id, lambda _: "-"),
    "ROLE": answered(lambda each: each.role, unreachable),
    "LEADER": answered(lambda each: each.header.leader_id or "none"),
    "TERM": answered(lambda each: each.header.term),
    "COMMIT": answered(lambda each: each.commit_index),
    "APPLIED": answered(lambda each: each.applied_index),
    "REVISION": answered(lambda each: each.header.revision),
    "DIGEST": answered(lambda each: f"{each.state_digest:016x}"),
    "STATE": answered(lambda each: _size(each.state_bytes)),
    "FILE": answered(lambda each: _size(each.state_file_bytes)),
    "LOG": answered(lambda each: _size(each.log_bytes)),
    "VERSION": answered(lambda each: each.version),
    "LEVEL": answered(lambda each: each.feature_level),
    "ALARMS": answered(lambda each: len(each.alarms) or "none"),
}


@click.command(cls=Command)
@click.option(
    "--check",
    is_flag=True,
    help="Exit with code 3 (UNHEALTHY) if any node is unreachable, has no leader or has an alarm.",
)
@pass_settings
def status(settings: Settings, *, check: bool) -> None:
    """Show the status and alarms of each endpoint.

    Queries all endpoints concurrently and works without a leader. Healthy nodes with the same APPLIED index
    have the same DIGEST. FILE is the size of the state file, and STATE is the part in use. Exits with code 3
    if no endpoint responds. Use 'kvctl health' to check cluster availability.

    \b
    kvctl --endpoints 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 status
    kvctl status -o json | jq '.[] | select(.role == "leader") | .endpoint'
    """
    from kvraft.client import KvraftError

    with connect(settings) as client:
        answers = client.cluster.status_of_all()
    show(settings, objects_of(answers), Table(COLUMNS, answers.items()), *_notes(answers))
    if all(isinstance(answer, KvraftError) for answer in answers.values()):
        cause = next(iter(answers.values()))
        raise Failure(
            f"no endpoint is reachable: {cause}", exit_code=ExitCode.UNAVAILABLE, reason="UNAVAILABLE"
        )
    found = [each for each in healths(answers) if not each.is_healthy]
    if check and found:
        problems = "\n".join(f"{each.endpoint}: {each.text}" for each in found)
        raise Failure(problems, exit_code=ExitCode.UNAVAILABLE, reason="UNHEALTHY")


def _size(size_bytes: int) -> str:
    from rich.filesize import decimal

    return decimal(size_bytes)


def _notes(answers: dict[str, Status | KvraftError]) -> Iterator[str]:
    from kvraft.client import KvraftError

    for endpoint, answer in answers.items():
        if not isinstance(answer, KvraftError):
            for alarm in answer.alarms:
                yield f"{endpoint}: {alarm.kind} on member {alarm.member_id}: {alarm.message}"
            if answer.transport == "grpcio":
                yield f"{endpoint}: uses the grpcio transport, which is slower than nghttp2"
