"""The commands of the pages that the drill does not run, and why."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from tests.deploy.machines.manual import DEPLOYING, RECOVERY, RESTORING, UPGRADES, Command


@dataclass(frozen=True)
class Omission:
    page: Path
    heading: str
    part: str
    """Of the commands' text; empty for the whole section."""
    reason: str

    def covers(self, command: Command) -> bool:
        return (command.page, command.heading) == (self.page, self.heading) and self.part in command.text


_WITHOUT_INIT = "It is for a cluster without `kvraft init`; tests/cluster/operations/test_runbooks.py runs it"
OMISSIONS = (
    Omission(DEPLOYING, "Installation", "make release", "The drill builds only the wheels of one Python"),
    Omission(DEPLOYING, "One machine", "", "It uses no systemd; tests/docs/test_deploying.py runs it"),
    Omission(DEPLOYING, "Your application", "", "It needs a browser; tests/docs/test_deploying.py runs it"),
    Omission(DEPLOYING, "Production checklist", "audit export", "The sentence only names the command"),
    Omission(UPGRADES, "Upgrade with downtime", "", "It needs an older release; tests/compat has its steps"),
    Omission(UPGRADES, "Migration from 0.1.0", "", "The sentences only name the commands"),
    Omission(RECOVERY, "Lost tokens", "token rm", "The sentence only names the command"),
    Omission(RESTORING, "Restore to a point in time", "scp ", "The site has no back end"),
    Omission(RECOVERY, "Quorum loss", "--endpoints 10.0.0.2:7001", _WITHOUT_INIT),
    Omission(RECOVERY, "Quorum loss", "cell rejoin CELL", "The drill recovers an unsharded cluster"),
    Omission(RESTORING, "Restore a backup", "cell add", "The drill restores backups of an unsharded cluster"),
)


def reason(command: Command) -> str:
    """Returns an empty text if the drill must run the command."""
    return next((each.reason for each in OMISSIONS if each.covers(command)), "")


def is_only_named(command: Command, followed: Collection[Command]) -> bool:
    """Returns whether a sentence has only the first words of a longer command, as in `kvraft apply`."""
    is_part = any(f"{command.text} " in f"{each.text} " for each in followed)
    return command.is_quoted and command not in followed and is_part
