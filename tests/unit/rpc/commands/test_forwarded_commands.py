"""What another node forwards is checked as a client's request is, before it is proposed."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.limits import BOUND_BYTES_MAX, GRANTS_MAX, NAME_BYTES_MAX, PRINCIPALS_MAX, ROLES_MAX
from kvraft.api.operations import operations
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Answer, RenewLeasesResult
from kvraft.peers.channels import MESSAGE_BYTES_MAX
from kvraft.raft.types import Term
from kvraft.rpc.admission.auditing import Auditor
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.rpc.kv.renewals import LEASES_MAX, Renewals
from kvraft.v1 import auth_pb2, cluster_pb2
from tests.unit.machine.test_plain import MESSAGE, effect_of
from tests.unit.machine.varied_log import NOT_PLAIN

TERM = Term(7)
NESTED: dict[str, Any] = {"success": [{"get": {"key": b"k"}}]}
for _ in range(8):
    NESTED = {"success": [{"txn": NESTED}]}


def command(**fields: Any) -> bytes:
    return command_pb2.Command(**fields).SerializeToString()


GOOD = {
    "put": command(put={"key": b"k", "value": b"v"}),
    "numbered": command(put={"key": b"k"}, client_id=1, sequence=2, first_unacknowledged=2),
    "delete_range": command(delete_range={"limit": 10_000}),
    "batch": command(batch_write={"keys": [b"a", b"b"], "values": [b"", b"v"], "deletes": [0]}),
    "txn": command(
        txn={"compares": [{"start": b"k", "relation": 1, "exists": True}], **NESTED["success"][0]["txn"]}
    ),
    "list": command(list={"commands": [{"put": {"key": b"k"}}, {"grant_lease": {"ttl_ms": 1_000}}]}),
    "register": command(register_client={}),
    "unregister": command(unregister_client={"client_id": 3}),
    "expiry of an earlier leader": command(expire={"term": 6, "lease_ids": [1]}),
    "device": command(user_data={"register_device": {"user_id": "bob", "device_id": "phone"}}),
    "failed delivery": command(
        user_data={"fail_delivery": {"user_id": "bob", "device_id": "phone", "seq": 1}}
    ),
    "export": command(user_data={"record_export": {"user_id": "bob"}}),
    "acknowledgement": command(
        user_data={"acknowledge_messages": {"user_id": "bob", "device_id": "phone", "seqs": range(1, 5_000)}}
    ),
}
BAD = {
    "empty": b"",
    "garbage": b"\xff\xff\xff",
    "half a command": GOOD["put"][:-1],
    "of another version": b"\xaa\x06\x00",
    "key empty": command(put={"key": b""}),
    "key too long": command(put={"key": b"k" * 481}),
    "value too long": command(put={"key": b"k", "value": bytes((1 << 20) + 1)}),
    "too large": command(list={"commands": [{"put": {"key": b"k", "value": bytes(1 << 20)}}] * 9}),
    "number 0": command(put={"key": b"k"}, client_id=1),
    "number passed": command(put={"key": b"k"}, client_id=1, sequence=1, first_unacknowledged=2),
    "delete without key": command(delete={}),
    "range too long": command(delete_range={"start": b"k" * 482, "limit": 1}),
    "range backwards": command(delete_range={"start": b"b", "end": b"a", "limit": 1}),
    "range without limit": command(delete_range={}),
    "batch of nothing": command(batch_write={}),
    "batch without values": command(batch_write={"keys": [b"k"]}),
    "batch deletes beyond": command(batch_write={"keys": [b"k"], "values": [b""], "deletes": [1]}),
    "batch with half the leases": command(
        batch_write={"keys": [b"a", b"b"], "values": [b"", b""], "lease_ids": [1]}
    ),
    "relation": command(txn={"compares": [{"start": b"k", "relation": 9, "exists": True}]}),
    "compare without a key": command(txn={"compares": [{"relation": 1, "exists": True}]}),
    "compare with a long key": command(
        txn={"compares": [{"start": b"k" * 481, "relation": 1, "version": 1}]}
    ),
    "compare with a long value": command(
        txn={"compares": [{"start": b"k", "relation": 1, "value": bytes((1 << 20) + 1)}]}
    ),
    "compare with nothing": command(txn={"compares": [{"start": b"k", "relation": 1}]}),
    "existence of a range": command(txn={"compares": [{"is_range": True, "relation": 1, "exists": True}]}),
    "operation of nothing": command(txn={"success": [{}]}),
    "too deep": command(txn=NESTED),
    "too many": command(txn={"success": [{"get": {"key": b"k"}}] * 129}),
    "read without limit": command(txn={"success": [{"range": {}}]}),
    "list of nothing": command(list={}),
    "list in a list": command(list={"commands": [{"list": {"commands": [{"put": {"key": b"k"}}]}}]}),
    "client in a list": command(list={"commands": [{"put": {"key": b"k"}, "client_id": 1, "sequence": 1}]}),
    "registration in a list": command(list={"commands": [{"register_client": {}}]}),
    "lease for ever": command(grant_lease={"ttl_ms": (1 << 64) - 1}),
    "lease of no time": command(grant_lease={}),
    "renewal of nothing": command(renew_leases={}),
    "renewal with a number": command(renew_leases={"lease_ids": [1]}, client_id=1, sequence=1),
    "renewal with a key": command(renew_leases={"lease_ids": [1]}, idempotency_key=b"k" * 16),
    "revocation of nothing": command(revoke_lease={}),
    "expiry": command(expire={"term": 7, "lease_ids": [1]}),
    "user data of nothing": command(user_data={}),
    "user without a name": command(user_data={"register_device": {"device_id": "phone"}}),
    "user with a long name": command(
        user_data={"fail_delivery": {"user_id": "b" * 1_000, "device_id": "phone", "seq": 1}}
    ),
}


@pytest.mark.parametrize("data", GOOD.values(), ids=GOOD)
def test_valid_forwarded_commands_are_accepted(data: bytes) -> None:
    check_commands([data], TERM)


@pytest.mark.parametrize("data", BAD.values(), ids=BAD)
def test_invalid_forwarded_commands_are_refused(data: bytes) -> None:
    with pytest.raises(RequestError):
        check_commands([GOOD["put"], data], TERM)


class Follower:
    """Forwards what its services make."""

    def __init__(self) -> None:
        self.forwarded: list[bytes] = []

    async def write(self, command: bytes, *, grows_state: bool) -> Answer:
        check_commands([command], TERM)
        self.forwarded.append(command)
        lease_ids = command_pb2.Command.FromString(command).renew_leases.lease_ids
        return Answer(1, RenewLeasesResult((1_000,) * len(lease_ids)))


def test_batched_lease_renewals_pass_the_forwarding_check() -> None:
    async def renew() -> None:
        node = Follower()
        renewals = Renewals(node)  # type: ignore[arg-type]
        calls = range(1, LEASES_MAX, 1_000)
        await asyncio.gather(*(renewals.renew(range(first, first + 1_000)) for first in calls))
        assert len(node.forwarded) == 1

    asyncio.run(renew())


def test_multibyte_audit_entry_passes_the_forwarding_check() -> None:
    node = Follower()
    labels = dict.fromkeys("abcd", "λ" * 32)
    request = cluster_pb2.UpdateMemberRequest(member_id=3, labels=labels, set_labels=True)
    asyncio.run(Auditor(node)(operations()[type(request)], request))  # type: ignore[arg-type]
    assert len(node.forwarded) == 1


def test_the_auth_rows_at_their_limits_can_be_copied_to_another_cell() -> None:
    grant = {"access": 1, "keys": {"start": bytes(BOUND_BYTES_MAX), "end": b"z" * BOUND_BYTES_MAX}}
    role = auth_pb2.AuthRole(name="r" * NAME_BYTES_MAX, grants=[grant] * GRANTS_MAX).SerializeToString()
    rows = [{"key": b"role", "value": role}] * ROLES_MAX + [
        {"key": b"principal", "value": bytes(4_096)}
    ] * PRINCIPALS_MAX
    copy = command(list={"commands": [{"cell": {"copy_auth": {"rows": rows}}}]})
    check_commands([copy], TERM)
    assert len(copy) < MESSAGE_BYTES_MAX


@pytest.mark.parametrize("is_scanned", [False, True])
def test_the_commands_of_other_cells_are_checked_with_either_decoder(is_scanned: bool) -> None:
    def send(**fields: Any) -> dict:
        return {"user_data": {"send_message": {"message": MESSAGE | fields}}}

    def deliver(**fields: Any) -> dict:
        return {"cell": {"deliver": {"effect": effect_of(MESSAGE, keep_for_sender=True), **fields}}}

    suffix = b"" if is_scanned else NOT_PLAIN
    for valid in (send(), deliver(source=1_023, destination=1_024)):
        check_commands([command(**valid) + suffix], TERM)
    for invalid in (
        [],
        [send(), send(user_id="x" * 65)],
        [send(content_type="CONTENT_TYPE_EVENT")],
        [deliver(source=1_024)],
        [deliver(destination=1_025)],
        [deliver()] * 1_001,
    ):
        with pytest.raises(RequestError):
            check_commands([command(list={"commands": invalid}) + suffix], TERM)
