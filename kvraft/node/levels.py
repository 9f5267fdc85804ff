"""Feature levels, by which a cluster is upgraded while it serves.

A level is a number that stands for all that older versions do not know: operations, commands of the log,
rows, frames between nodes. A version can do the levels of `OWN`, and the cluster is at one that every member
can do (`Configuration.level`), so that two versions run side by side. What a level brings is written only
when the cluster is there:

    an operation       says `since` in its proto; admission refuses it below that level
    a command, a row   comes of an operation that says so
    changed behaviour  of an existing command is named in `kvraft.machine.features`
    a frame            is sent if `Configuration.level` allows it

Until an operator raises the level there is a way back to the older version; afterwards that one does not
start. A new cluster, including a restored or recovered one, starts at the highest level. A cell that is
restored or recovered alone keeps its level, because the cells of a sharded cluster are raised together
(`kvraft.rpc.cells.upgrades`).
"""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.errors import UnknownCommandError
from kvraft.raft.configuration import Build, Configuration
from kvraft.version import __version__

OWN = Build(version=__version__, level_min=1, level_max=features.LATEST)
"""What this version can do. With what an older one does not know `level_max` rises by one, once a release.
`level_min` stays 1: every version opens the data directories and backups of every release."""


class FeatureLevelError(UnknownCommandError):
    """The cluster is at a feature level that this version cannot do. The node must stop, and be started with
    one that can."""


def check(members: Configuration, build: Build) -> None:
    """Raises FeatureLevelError if a node with this program cannot belong to the cluster."""
    if not members.level or build.can_do(members.level):
        return
    able = {each.build.version for each in members.records if each.build.can_do(members.level)}
    raise FeatureLevelError(
        f"the cluster is at feature level {members.level}, but kvraft {build.version} supports "
        f"{span(build)}: start this node with the version that the other members "
        f"run{_named(able - {build.version})}"
    )


def reached(members: Configuration, build: Build) -> int:
    """Returns the level up to which a node with this program may use what levels bring. `members`: as it has
    applied them, because whatever is proposed from then on lies behind the entry that raised the level.
    Before there is one it is the lowest, which every version can do that this one may meet."""
    return members.level or build.level_min


def next_level(members: Configuration) -> int:
    """Returns the level to which an upgrade leads: the highest that any member can do."""
    return max((each.build.level_max for each in members.records), default=members.level)


def objection(members: Configuration, level: int) -> RequestError | None:
    """Returns why the cluster cannot be at a level: who cannot do it."""
    unable = [each for each in members.records if not each.build.can_do(level)]
    names = [f"node {each.node_id} ({version_name(each.build.version)})" for each in unable]
    return too_old(level, names) if unable else None


def too_old(level: int, members: list[str]) -> RequestError:
    """Returns the error that names the members that do not support a level."""
    return RequestError.of(
        Reason.MEMBER_TOO_OLD, f"feature level {level} needs another version on {', '.join(members)}"
    )


def too_low(since: int, level: int, option: str = "") -> RequestError:
    """Returns why an operation is refused that a higher level brings. `level` is 0 until this node has
    applied the cluster's first level, just after the first election; that error is retryable."""
    if not level:
        return RequestError.of(Reason.NO_LEADER, "this node has not learned the cluster's feature level yet")
    what = f"needs feature level {since}, and the cluster is at {level}"
    return RequestError.of(Reason.FEATURE_LEVEL, f"with {option} {what}" if option else what, field="")


def span(build: Build) -> str:
    """Returns the levels that a program can do, in words."""
    if build.level_min == build.level_max:
        return f"only level {build.level_min}"
    return f"levels {build.level_min} to {build.level_max}"


def version_name(version: str) -> str:
    """Returns a member's version for an error message."""
    return f"kvraft {version}" if version else "not heard yet"


def _named(versions: set[str]) -> str:
    return f", kvraft {' or '.join(sorted(versions))}" if versions else ""
