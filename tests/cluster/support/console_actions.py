"""A case for each action of the console, on a cluster of two cells with auth."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count

from kvraft.api.shards import SHARDS, shard_of
from kvraft.client import Grant, NotFound, SyncClient
from kvraft.local.ports import free_ports
from kvraft.machine.users.queues.dead_letters import ATTEMPTS_MAX
from kvraft.testing import LocalCluster
from tests.cluster.support.harness import PATIENCE_S

CONSOLE_USER = "at-the-console"
_NEW_ADDRESSES = [f"127.0.0.2:{port}" for port in free_ports(2)]
"""On another host, because a later node may get the same ports."""


class Site:
    """A cluster, and the data that the cases act on."""

    def __init__(self, cluster: LocalCluster, client: SyncClient) -> None:
        self.cluster, self.client = cluster, client
        self.cleanup = ExitStack()
        """Undoes the changes that would disturb other tests."""

    def token(self, principal: str, role: str = "", grants: Sequence[str] = ()) -> str:
        """Returns a token for a built-in role, or for a role with these grants."""
        if grants:
            self.client.auth.update_role(principal, list(map(Grant.parse, grants)))
        self.client.auth.update_principal(principal, [role or principal])
        return self.client.auth.create_token(principal).token

    def user(self, name: str, *, cell: int = 0, messages: int = 0, dead_letters: int = 0) -> str:
        """Registers a user in a cell, adds to the queue of their phone, and returns their ID."""
        user = next(each for n in count() if shard_of(each := f"{name}{n}") * 2 // SHARDS == cell)
        self.client.sessions.register_device(user, "phone")
        for _ in range(dead_letters):
            seq = self.client.messages.queue(user, "phone").queue.next_seq
            self.client.messages.send("ann", to=user, text="broken")
            for _ in range(ATTEMPTS_MAX):
                self.client.messages.acknowledge(user, "phone", nacks=[(seq, "broken")])
        for _ in range(messages):
            self.client.messages.send("ann", to=user, text="hi")
        return user

    @contextmanager
    def without_quorum(self) -> Iterator[None]:
        """Kills 2 of the 3 nodes of cell 0."""
        victims = self.cluster.nodes_of(0)[1:]
        self.cluster.kill(*victims)
        try:
            yield
        finally:
            for node_id in victims:
                self.cluster.start(node_id)
            self.cluster.leader()

    def console_writes(self) -> int:
        """Counts what `CONSOLE_USER` has done or tried in cell 0: audit entries, and saves of a key."""
        entries = self.client.admin.all_audit_entries()
        saved = self.client.kv.get(b"saved").kv
        audited = sum(each.principal == CONSOLE_USER and "dry_run" not in each.subject for each in entries)
        return audited + (saved.version if saved else 0)


@dataclass(frozen=True)
class Case:
    """How to reach the preview of an action."""

    prepare: Callable[[Site], str]
    """Creates the action's target, and returns the URL of its form or preview."""
    outcome: str
    typed: Mapping[str, str] = field(default_factory=dict)
    """The form's values, by label."""
    can_refill: bool = True
    """Whether `prepare` can run again, so that a repeated action would have an effect."""


def _of_user(action: str, **queue: int) -> Callable[[Site], str]:
    return lambda site: f"/do/{action}?user={site.user(action, **queue)}&device=phone"


def _of_key(url: str, key: bytes) -> Callable[[Site], str]:
    def prepare(site: Site) -> str:
        site.client.kv.put(key, b"")
        return url

    return prepare


def _close_session(site: Site) -> str:
    user = site.user("session")
    site.client.sessions.open(user, "phone", site.client.lease.grant(600).lease_id)
    return f"/do/close_session?user={user}&device=phone"


def _unsuspend_user(site: Site) -> str:
    user = site.user("suspended")
    site.client.admin.suspend_user(user, datetime.now(UTC) + timedelta(hours=1))
    return f"/do/unsuspend_user?user={user}"


def _transfer_leadership(site: Site) -> str:
    leader = site.cluster.leader()
    return f"/do/transfer_leadership?id={next(each for each in site.cluster.nodes_of(0) if each != leader)}"


def _add_member(site: Site) -> str:
    site.cleanup.callback(_remove_learners, site)
    return "/do/add_member"


def _of_standby(action: str) -> Callable[[Site], str]:
    def prepare(site: Site) -> str:
        addresses = [f"127.0.0.1:{port}" for port in free_ports(2)]
        added = site.client.cluster.add_member(*addresses, standby=True)
        site.cleanup.callback(_remove_learners, site)
        return f"/do/{action}?id={added.member.id}"

    return prepare


def _remove_learners(site: Site) -> None:
    for member in site.client.cluster.status(site.cluster.endpoint(site.cluster.leader())).members:
        if member.learner:
            site.client.cluster.remove_member(member.id)


def _move_shards(site: Site) -> str:
    site.cleanup.callback(site.client.cells.wait_for_moves, PATIENCE_S)
    return "/do/move_shards"


def _abort_move(site: Site) -> str:
    """The move cannot finish, because its destination is paused."""
    site.cleanup.callback(site.client.cells.wait_for_moves, PATIENCE_S)
    for node_id in site.cluster.nodes_of(1):
        site.cluster.pause(node_id)
        site.cleanup.callback(site.cluster.resume, node_id)
    site.client.cells.move(1, 1, 1)
    site.cleanup.callback(_abort_remaining, site)
    return "/do/abort_move?shard=1"


def _abort_remaining(site: Site) -> None:
    with suppress(NotFound):
        site.client.cells.abort(1)


CASES = {
    "put_key": Case(lambda _: "/key?key=saved", "Saved", {"Value": "my draft"}),
    "delete_key": Case(_of_key("/do/delete_key?key=doomed", b"doomed"), "was deleted"),
    "delete_keys": Case(_of_key("/do/delete_keys?prefix=all/", b"all/1"), "1 keys were deleted"),
    "revoke_lease": Case(
        lambda site: f"/do/revoke_lease?id={site.client.lease.grant(600).lease_id}", "revoked"
    ),
    "purge_queue": Case(_of_user("purge_queue", messages=1), "messages were deleted"),
    "redrive_dead_letters": Case(_of_user("redrive_dead_letters", dead_letters=1), "were requeued"),
    "revoke_sessions": Case(_of_user("revoke_sessions"), "tokens were revoked"),
    "revoke_device": Case(_of_user("revoke_device"), "was logged out"),
    "close_session": Case(_close_session, "was closed"),
    "suspend_user": Case(_of_user("suspend_user"), "Suspended until"),
    "unsuspend_user": Case(_unsuspend_user, "not suspended"),
    "erase_user": Case(_of_user("erase_user"), "were erased"),
    "finalize_upgrade": Case(lambda _: "/do/finalize_upgrade", "is at feature level"),
    "transfer_leadership": Case(_transfer_leadership, "is the leader"),
    "move_shards": Case(_move_shards, "was queued", {"First shard": "0", "Count": "1", "Destination": "1"}),
    "add_member": Case(
        _add_member, "was added", dict(zip(("Client address", "Peer address"), _NEW_ADDRESSES, strict=True))
    ),
    # The standby has no process, so the cluster records the attempt and refuses it.
    "promote_member": Case(_of_standby("promote_member"), "was not applied", can_refill=False),
    "remove_member": Case(_of_standby("remove_member"), "was removed", can_refill=False),
    "abort_move": Case(_abort_move, "was aborted", can_refill=False),
}
"""In this order all can be prepared at once: those at the end would hinder the others."""
