"""A program that prints the status of the node at an admin socket.

It runs in the node's own installation, which may be of another release, so it uses only the public API.
The socket needs no token and no certificate, and so works after they have expired.
"""

import json
import sys
from typing import TypedDict

_BEHIND_MAX = 1_000
"""The entries that a member may lack under load, as in `kvctl rolling-restart`."""


class Member(TypedDict):
    """A member, as the leader sees it."""

    id: int
    is_voter: bool
    is_joining: bool
    """A learner that will vote once it has caught up."""
    is_healthy: bool
    """It responds, has caught up, and is not fenced."""


class Status(TypedDict):
    """A node's view of its cell."""

    id: int
    cluster_id: str
    """In hexadecimal."""
    leader_id: int
    """0 if it knows none."""
    commit_index: int
    applied_index: int
    feature_level: int
    feature_level_max: int
    """The highest level that the node's version supports."""
    is_auth_enabled: bool
    members: list[Member]
    alarms: list[str]


def query(socket: str) -> Status:
    """Raises KvraftError."""
    from kvraft.client import SyncClient

    with SyncClient(f"unix:{socket}", timeout_s=5) as client:
        status = client.cluster.status(f"unix:{socket}")
    own_id = status.header.member_id
    fenced = {each.member_id for each in status.alarms if each.kind == "diverged"}
    members = []
    for each in status.members:
        keeps_up = each.active and each.match_index >= status.commit_index - _BEHIND_MAX
        member = Member(
            id=each.id,
            is_voter=not each.learner,
            is_joining=each.learner and not each.standby,
            is_healthy=(keeps_up or each.id == own_id) and each.id not in fenced,
        )
        members.append(member)
    return Status(
        id=own_id,
        cluster_id=f"{status.header.cluster_id:016x}",
        leader_id=status.header.leader_id,
        commit_index=status.commit_index,
        applied_index=status.applied_index,
        feature_level=status.feature_level,
        feature_level_max=status.feature_level_max,
        is_auth_enabled=bool(status.auth_enabled),
        members=members,
        alarms=[each.message for each in status.alarms],
    )


if __name__ == "__main__":
    json.dump(query(sys.argv[1]), sys.stdout)
    sys.stdout.write("\n")
