"""Request IDs in a sharded cluster, where no cell sees all requests of a client.

A send is deduplicated by its message ID. Any other command of a request with an ID gets a `shard_key`, under
which its result is stored in the owner's shard. Both records move with the shard.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import cast

from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS, shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keyed_answers, keys, shards
from kvraft.machine.cells import earlier_keys, shard_answers
from kvraft.machine.machine import read_memory
from kvraft.machine.results import Answer, Failed
from kvraft.node.cells.host import Host
from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.v1.cell_pb2 import ShardMap


def has_id(request: Command) -> bool:
    """Returns whether a request has a client's number or an idempotency key, which make retries safe."""
    return bool(request.client_id or request.idempotency_key)


def shard_key(request: Command, position: int) -> bytes:
    """Returns the deduplication key of one command of a request that has an ID. The principal's length is
    included, so that no other name and key can give the same bytes."""
    name = request.principal.encode()
    request_id = b"%d %d %d %d %b%b" % (
        position,
        request.client_id,
        request.sequence,
        len(name),
        name,
        request.idempotency_key,
    )
    return hashlib.sha256(request_id).digest()[:16]


def is_repeatable(command: Command) -> bool:
    """Returns whether a command's result need not be stored. An empty acknowledgement changes nothing, and a
    repeated Touch only renews its key again, as for a lease."""
    if command.HasField("of_owner"):
        return command.of_owner.command.HasField("touch")
    if command.user_data.HasField("acknowledge_push_entries"):
        return not command.user_data.acknowledge_push_entries.results
    if not command.user_data.HasField("acknowledge_messages"):
        return False
    request = command.user_data.acknowledge_messages
    return not (request.through_seq or request.seqs or request.nacks or request.lease_revision)


def may_predate_sharding(state: StateReader, request: Command) -> bool:
    """Returns whether cell 0 may have applied a request before the cluster was sharded."""
    if request.client_id:
        cell = shards.cell(state)
        assert cell is not None, "only a cell routes"
        # A client ID is the revision of its registration.
        return request.client_id < cell.since_revision
    return (
        bool(request.idempotency_key)
        and earlier_keys.are_remembered(state, read_memory(state)[1])
        and earlier_keys.may_contain(state, request.principal, request.idempotency_key)
    )


def may_have_result(state: StateReader, request: Command, shard: int) -> bool:
    """Returns whether an earlier attempt of a single command may have stored its result. `state` must be
    fresh, and have the command's shard."""
    if not has_id(request):
        return False
    revision, clock_ms = read_memory(state)
    if state.get(shards.TABLE) is not None:
        routed = Command(user_data=request.user_data, shard_key=shard_key(request, 0))
        stored = shard_answers.Record(cast(StateTransaction, state), routed, shard, clock_ms).recall(revision)
        return stored is not None or may_predate_sharding(state, request)
    if request.client_id:
        return state.get(keys.answer_key(request.client_id, request.sequence)) is not None
    return keyed_answers.recall(state, request, b"", clock_ms=clock_ms, revision=revision) is not None


async def claim_key(
    host: Host, request: Command, data: bytes, shard: int, grows_state: bool
) -> Answer | None:
    """Returns the refusal of a request, encoded as `data`, whose idempotency key another request has used.

    The shard of that other request is unknown, so the key itself chooses a cell, in the region of this
    request's `shard`. That cell stores the request's fingerprint under the key, with a command that does
    nothing. If it is unavailable, the key is not checked."""
    key = b"claim " + shard_key(request, 0)
    fingerprint = keyed_answers.fingerprint_of(data, request.idempotency_key)
    claim = Command(unregister_client={"client_id": 0}, shard_key=fingerprint).SerializeToString()
    claim += Command(idempotency_key=key).SerializeToString()  # last, as in every request
    owners = _owners_near(host.shard_map(), shard)
    cell_id = owners[shard_of(key.hex()) % len(owners)]
    answer = await host.optional(cell_id, lambda: host.propose(cell_id, claim, grows_state=grows_state))
    return answer if answer is not None and answer.result == Failed(Reason.IDEMPOTENCY_KEY_REUSED) else None


def _owners_near(shard_map: ShardMap, shard: int) -> Sequence[int]:
    """Returns the owner of each shard that is served in the same region as this one. Keys and feeds
    count as served by cell 0."""
    regions = {cell.cell_id: cell.region for cell in shard_map.cells}
    if len(set(regions.values())) == 1:
        return shard_map.owners
    own = shard_map.owners[shard] if shard < SHARDS else 0
    return [each for each in shard_map.owners if regions[each] == regions[own]] or [own]
