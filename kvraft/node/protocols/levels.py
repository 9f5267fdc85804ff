"""Feature levels, by which a cluster is upgraded while it serves.

A level stands for the operations, log commands, rows and peer frames that older versions do not know. This
version supports the levels of `OWN`. The cluster is at a level that every member supports
(`Configuration.level`), so two versions can run side by side. A feature is used only from its level on:

    an operation       declares `since` in its proto; admission refuses it below that level
    a command, a row   is produced only by such an operation
    changed behaviour  of an existing command is named in `kvraft.machine.features`
    a frame            is sent if `Configuration.level` allows it

Below `features.SERVED`, a node only replicates and applies its log. It takes no new work
(`kvraft.rpc.admission.policy`), and a leader starts no jobs.

A downgrade is possible until an operator raises the level; afterwards the older version refuses to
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
"""The levels that this version supports. `level_max` rises by one in each release that adds features.
`level_min` stays 1, because every version opens the data directories and backups of every release."""


class FeatureLevelError(UnknownCommandError):
    """This version does not support the cluster's feature level. The node must stop."""


def check(members: Configuration, build: Build) -> None:
    """Raises FeatureLevelError if this build does not support the cluster's level. Level 0 is not yet set."""
    if not members.level or build.supports(members.level):
        return
    able = {each.build.version for each in members.records if each.build.supports(members.level)}
    raise FeatureLevelError(
        f"the cluster is at feature level {members.level}, but kvraft {build.version} supports "
        f"{span(build)}: start this node with the version that the other members "
        f"run{_named(able - {build.version})}"
    )


def reached(members: Configuration, build: Build) -> int:
    """Returns the highest level whose features a node may use. `members` is its applied configuration, so
    anything that it proposes follows the entry that raised the level. Until a level is set, it is the
    lowest."""
    return members.level or build.level_min


def is_served(level: int) -> bool:
    """Returns whether a node at this level takes new work."""
    return level >= features.SERVED


def next_level(members: Configuration) -> int:
    """Returns the target of an upgrade: the highest level that any member supports. A member that lacks it
    then causes an `objection`, instead of silently lowering the target."""
    return max((each.build.level_max for each in members.records), default=members.level)


def objection(members: Configuration, level: int) -> RequestError | None:
    """Returns the error that names the members without support for a level, or None if all support it."""
    unable = [each for each in members.records if not each.build.supports(level)]
    names = [f"node {each.node_id} ({version_name(each.build.version)})" for each in unable]
    return too_old(level, names) if unable else None


def too_old(level: int, members: list[str]) -> RequestError:
    """Returns the error that names the members that do not support a level."""
    return RequestError.of(
        Reason.MEMBER_TOO_OLD, f"feature level {level} needs another version on {', '.join(members)}"
    )


def not_served(level: int) -> RequestError:
    """Returns the error for new work at a level that is not served."""
    if not level:
        return too_low(features.SERVED, level)
    cause = f"the cluster is at feature level {level}, and serves nothing below level {features.SERVED}"
    return RequestError.of(Reason.FEATURE_LEVEL, cause)


def too_low(since: int, level: int, option: str = "") -> RequestError:
    """Returns the error for an operation of a higher level. `level` is 0 until this node has applied the
    cluster's first level, just after the first election; that error is retryable."""
    if not level:
        return RequestError.of(Reason.NO_LEADER, "this node has not learned the cluster's feature level yet")
    what = f"needs feature level {since}, and the cluster is at {level}"
    return RequestError.of(Reason.FEATURE_LEVEL, f"with {option} {what}" if option else what, field="")


def span(build: Build) -> str:
    """Describes the levels that a build supports, for an error message."""
    if build.level_min == build.level_max:
        return f"only level {build.level_min}"
    return f"levels {build.level_min} to {build.level_max}"


def version_name(version: str) -> str:
    """Returns a member's version for an error message."""
    return f"kvraft {version}" if version else "not heard yet"


def _named(versions: set[str]) -> str:
    return f", kvraft {' or '.join(sorted(versions))}" if versions else ""
