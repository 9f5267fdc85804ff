"""The leader's `expire` command, which ends whatever is due and continues the deletions in progress."""

from __future__ import annotations

from collections.abc import Generator

from kvraft.api.limits import REMOVED_BYTES_MAX
from kvraft.internal.v1 import command_pb2
from kvraft.machine import erased_answers, features, keyed_answers, lease_commands
from kvraft.machine.cells import shard_answers
from kvraft.machine.clients import Clients
from kvraft.machine.users import due, erasure
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.work import ENDLESS


def apply(
    users: UserSpace,
    command: command_pb2.ExpireCommand,
    clients: Clients,
    *,
    removed_bytes: int,
    reads_slowly: bool,
) -> Generator[int, None, bool]:
    """Ends the expired leases, clients, keys, messages and deduplication records, in steps. Returns whether
    that takes a revision. `removed_bytes`: what the earlier commands of the entry have removed."""
    state, clock_ms = users.state, users.clock_ms
    if command.user_data:
        # The estimate itself reads a page for each queue.
        yield ENDLESS if reads_slowly else due.work_ahead(users)
    # The leader puts several of these commands into an entry, without knowing the size of the keys.
    is_full = removed_bytes >= REMOVED_BYTES_MAX and users.level >= features.BUDGETS
    ended = yield from lease_commands.expire(users, () if is_full else command.lease_ids)
    lease_commands.expire_gateways(users, command.gateway_lease_ids)
    forgotten, work = clients.forget_idle(command.client_ids, clock_ms)
    if command.user_data:
        yield from due.process(users)
        yield from erasure.proceed(users)
        work += keyed_answers.forget(state, clock_ms)
        work += shard_answers.forget(state, clock_ms)
    if command.answers_before:
        work += erased_answers.erase(state, clients, command.answers_before)
    users.space.work += work
    return ended or forgotten or users.changed
