"""Several workers on one queue, and the backlog of a service."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from kvraft import compiled
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.messages import leasing
from kvraft.machine.users.queues import dead_letters, message_leases, queue_quotas, queue_removals, queues
from kvraft.machine.users.queues.dead_letters import ATTEMPTS_MAX
from kvraft.v1 import admin_pb2, message_pb2, push_pb2, session_pb2
from tests.unit.machine.users.message_store import MessageStore, check_laws
from tests.unit.machine.users.test_check import findings

LEASE_MS = 2_000
QUEUE = {"user_id": "bob", "device_id": "phone"}


class Pool(MessageStore):
    def add(self, count: int, **fields: Any) -> list[Any]:
        return [self.send(sender_id="app", sender_device_id="", **fields) for _ in range(count)]

    def lease(self, max_messages: int = 1, **fields: Any) -> tuple[int, list[int]]:
        """Returns the revision and the messages of a lease."""
        command = message_pb2.LeaseMessagesCommand(
            **QUEUE, max_messages=max_messages, lease_ms=LEASE_MS, **fields
        )
        seqs = list(self.do("lease_messages", command).seqs)
        return self.machine.revision, seqs

    def report(self, lease_revision: int, **fields: Any) -> Any:
        request = message_pb2.AcknowledgeMessagesRequest(**QUEUE, lease_revision=lease_revision, **fields)
        return self.do("acknowledge_messages", request)

    def findings(self) -> list[str]:
        return [each.detail for each in findings(self, 1_000)]


@pytest.fixture
def pool() -> Iterator[Pool]:
    store = Pool()
    yield store
    check_laws(store.state)
    assert store.findings() == []


def test_workers_get_different_jobs_in_order(pool: Pool) -> None:
    pool.add(5)
    assert [pool.lease(2)[1] for _ in range(4)] == [[1, 2], [3, 4], [5], []]


def test_a_lease_acknowledges_the_previous_one(pool: Pool) -> None:
    pool.add(3)
    revision, seqs = pool.lease(2)
    assert pool.lease(2, previous_lease_revision=revision, seqs=seqs)[1] == [3]
    assert pool.seqs() == [3]


def test_an_expired_lease_counts_a_failure_and_fences_its_worker(pool: Pool) -> None:
    pool.add(1)
    first, _ = pool.lease()
    pool.now_ms += LEASE_MS - 1
    assert pool.lease()[1] == []
    pool.now_ms += 1
    second, seqs = pool.lease()
    assert seqs == [1]
    assert pool.queue().attempts == 1
    for result in ({"seqs": [1]}, {"nacks": [{"seq": 1}]}, {"extend_seqs": [1]}, {"release_seqs": [1]}):
        assert pool.report(first, **result).lost_seqs == [1]
    assert pool.report(second, seqs=[1]).acknowledged == 1


def test_a_late_worker_succeeds_if_no_other_has_its_job(pool: Pool) -> None:
    pool.add(1)
    revision, _ = pool.lease()
    pool.now_ms += 10 * LEASE_MS
    assert pool.report(revision, seqs=[1]).acknowledged == 1


def test_an_extension_keeps_only_the_named_jobs(pool: Pool) -> None:
    pool.add(2)
    revision, _ = pool.lease(2)
    pool.report(revision, extend_seqs=[1], lease_duration={"seconds": 60})
    pool.now_ms += 59_000
    assert pool.lease(2)[1] == [2]


def test_a_rejected_job_waits_for_its_delay_and_counts_once(pool: Pool) -> None:
    pool.add(2)
    revision, _ = pool.lease()
    for _ in range(2):
        pool.report(revision, nacks=[{"seq": 1, "delay": {"seconds": 1}}])
    assert pool.lease(2)[1] == [2]
    pool.now_ms += 1_000
    assert pool.lease(2)[1] == [1]
    assert pool.queue().attempts == 1


def test_a_released_job_counts_no_failure(pool: Pool) -> None:
    pool.add(2)
    pool.report(pool.lease(2)[0], release_seqs=[1, 2])
    assert pool.lease(2)[1] == [1, 2]
    assert pool.queue().attempts == 0


def test_only_the_job_that_crashes_every_worker_becomes_a_dead_letter(pool: Pool) -> None:
    pool.add(5)
    crashes = 0
    while pool.queue().live:
        revision, seqs = pool.lease(5)
        if 3 in seqs:
            crashes += 1
            pool.now_ms += LEASE_MS
        elif seqs:
            pool.report(revision, seqs=seqs)
    (letter,) = queues.dead_letters(pool.state, "bob", "phone", 0)
    assert (letter.seq, letter.entry.reason) == (3, leasing.EXPIRED)
    assert crashes == ATTEMPTS_MAX
    pool.redrive()
    assert pool.lease()[1] == [6]


def test_an_expired_job_is_never_leased(pool: Pool) -> None:
    pool.add(2, ttl={"seconds": 1})
    pool.add(1)
    pool.lease()
    pool.now_ms += LEASE_MS
    assert pool.lease(3)[1] == [3]


@pytest.mark.parametrize("removal", ["purge", "acknowledgement", "expiry", "collapse", "erasure", "device"])
def test_a_lease_ends_with_its_job(pool: Pool, removal: str) -> None:
    pool.register("bob", "spare")
    pool.add(1, ttl={"seconds": 1}, collapse_key="k")
    pool.lease()
    {
        "purge": pool.purge,
        "acknowledgement": lambda: pool.acknowledge(1),
        "expiry": lambda: pool.pass_time(1_000),
        "collapse": lambda: pool.add(1, collapse_key="k"),
        "erasure": lambda: pool.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob")),
        "device": lambda: pool.remove_device("bob", "phone"),
    }[removal]()
    queue = keys.queue_key(**QUEUE)
    assert list(pool.state.scan(queue + message_leases.LEASES, queue + b"j")) == []


def test_a_lease_survives_a_restore_until_it_expires(pool: Pool) -> None:
    pool.add(2)
    pool.lease()
    backup = dict(pool.state.rows)
    lost, _ = pool.lease()
    pool.restore(backup)
    assert pool.lease(2)[1] == [2]
    assert pool.report(lost, seqs=[2]).lost_seqs == [2]
    pool.now_ms += 1_000
    assert pool.lease(2)[1] == [1]


def test_a_device_with_a_session_has_no_workers(pool: Pool) -> None:
    pool.do("open_session", session_pb2.OpenSessionRequest(**QUEUE, lease_id=pool.grant()))
    command = message_pb2.LeaseMessagesCommand(**QUEUE, max_messages=1)
    assert pool.refused("lease_messages", command) is Reason.SESSION_OPEN


def test_a_session_never_gets_a_job_that_a_worker_holds(pool: Pool) -> None:
    pool.add(2)
    revision, _ = pool.lease(2)
    pool.report(revision, nacks=[{"seq": 2, "delay": {"seconds": 60}}])
    opening = session_pb2.OpenSessionRequest(**QUEUE, lease_id=pool.grant())
    assert pool.refused("open_session", opening) is Reason.JOBS_LEASED
    pool.now_ms += LEASE_MS
    assert pool.do("open_session", opening).session.epoch
    assert pool.report(revision, extend_seqs=[1]).lost_seqs == [1]


def test_a_request_id_is_used_up_only_by_a_lease_with_jobs(pool: Pool) -> None:
    leasing = {**QUEUE, "max_messages": 1, "lease_ms": LEASE_MS}
    command = Command(user_data={"lease_messages": leasing}, idempotency_key=bytes(16))
    assert pool.apply(command).result.response.seqs == []
    pool.add(2)
    first = pool.apply(command)
    assert first.result.response.seqs == [1]
    retried = pool.apply(command)
    assert (retried.revision, retried.result) == (first.revision, first.result)


def test_a_receipt_for_a_job_can_go_to_its_own_queue(pool: Pool) -> None:
    pool.send(sender_id="bob", sender_device_id="", request_receipt=True)
    pool.add(1)
    revision, seqs = pool.lease()
    assert pool.lease(previous_lease_revision=revision, seqs=seqs)[1] == [2]
    assert pool.seqs() == [2, 3]


def test_the_check_finds_a_lease_that_no_worker_would_find() -> None:
    store = Pool()
    store.add(1)
    store.lease()
    index_key = message_leases.index_key(keys.queue_key(**QUEUE), store.now_ms + LEASE_MS, 1)
    store.state.delete(index_key, keys.NO_ROW)
    assert any("lease index" in each for each in store.findings())


def test_a_service_can_send_4000_jobs_and_takes_no_room_from_users(pool: Pool) -> None:
    pool.add(4_000)
    assert pool.queue().live == 4_000
    assert pool.send().device_results[0].seq == 4_001


def test_the_backlog_has_its_own_limit(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 400)
    pool.do("update_quotas", admin_pb2.UpdateQuotasRequest(backlog_jobs=1_000))
    assert pool.add(1_001)[-1] is Reason.QUEUE_FULL
    assert pool.queue().live == 1_000
    assert pool.send().device_results[0].seq == 1_001


def test_a_sender_of_jobs_cannot_lock_out_another(pool: Pool) -> None:
    pool.do("update_quotas", admin_pb2.UpdateQuotasRequest(backlog_jobs=1_000))
    assert pool.add(1_001)[-1] is Reason.QUEUE_FULL
    assert Reason.QUEUE_FULL not in [pool.send(sender_device_id="") for _ in range(300)]


def test_large_jobs_cannot_lock_out_another_sender(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue_quotas, "BACKLOG_BYTES_MAX", 1 << 20)
    assert pool.add(40, payload=bytes(60_000))[-1] is Reason.QUEUE_FULL
    sent = [pool.send(sender_device_id="", payload=bytes(60_000)) for _ in range(4)]
    assert Reason.QUEUE_FULL not in sent


def use(pool: Pool, how: str) -> None:
    """Uses the device as a person would."""
    if how == "pull":
        pool.add(1)
        pool.acknowledge(1)
    elif how == "push token":
        pool.do(
            "set_push_token", push_pb2.SetPushTokenRequest(**QUEUE, token={"provider": "apns", "token": "t"})
        )
    elif how == "login":
        pool.do("register_device", session_pb2.RegisterDeviceRequest(**QUEUE, login_time={"seconds": 1_000}))
    else:
        opened = pool.do("open_session", session_pb2.OpenSessionRequest(**QUEUE, lease_id=pool.grant()))
        if how == "closed session":
            pool.do("close_session", session_pb2.CloseSessionRequest(**QUEUE, epoch=opened.session.epoch))


@pytest.mark.parametrize("how", ["session", "closed session", "pull", "login", "push token"])
def test_relayed_messages_to_a_person_keep_their_share(
    pool: Pool, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 400)
    pool.do("update_quotas", admin_pb2.UpdateQuotasRequest(quotas={"queue_share_percent": 25}))
    use(pool, how)
    assert pool.add(400)[-1] is Reason.QUEUE_FULL
    assert pool.send(sender_device_id="") is not Reason.QUEUE_FULL


def test_a_lease_makes_a_receivers_device_a_job_queue(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 400)
    use(pool, "closed session")
    pool.add(1)
    pool.lease()
    assert Reason.QUEUE_FULL not in pool.add(500)


@pytest.mark.parametrize("sender", ["end user", "device", "level 8"])
def test_other_senders_keep_their_share(pool: Pool, monkeypatch: pytest.MonkeyPatch, sender: str) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 400)
    pool.level = 8 if sender == "level 8" else pool.level
    for _ in range(401):
        request = pool.request(sender_device_id="phone" if sender == "device" else "")
        last = pool.do("send_message", request, by="user:ada" if sender == "end user" else "")
    assert last is Reason.QUEUE_FULL


@pytest.fixture
def large(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> Pool:
    """A backlog that one command may not remove."""
    monkeypatch.setattr(queues, "MESSAGES_MAX", 300)
    pool.register("bob", "spare")
    pool.add(1_000)
    return pool


PATCHES_THE_BUDGET = pytest.mark.skipif(compiled.in_use(), reason="a compiled class cannot be patched")


@pytest.mark.parametrize(
    "beside", ["nothing", pytest.param("purge", marks=PATCHES_THE_BUDGET), "erasure", "restore"]
)
def test_the_backlog_of_a_removed_device_is_deleted_in_the_background(
    large: Pool, monkeypatch: pytest.MonkeyPatch, beside: str
) -> None:
    queue = keys.queue_key(**QUEUE)
    large.add(1, deliver_time={"seconds": large.now_ms // 1_000 + 2})
    large.lease(2)
    if beside == "purge":
        with monkeypatch.context() as patch:
            patch.setattr(UserSpace, "is_spent", True)
            large.purge()
    assert large.remove_device("bob", "phone").purged_messages == 1_001
    assert large.register("bob", "phone") is Reason.ERASURE_IN_PROGRESS
    large.pass_time()
    assert next(large.state.scan(queue, prefix_end(queue)), None), "one command deletes only a part"
    assert large.findings() == []
    if beside == "erasure":
        large.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    elif beside == "restore":
        large.restore()
    for _ in range(30):
        large.pass_time(100)
    assert list(large.state.scan(queue, prefix_end(queue))) == []
    assert large.register("bob", "phone").created
    assert large.seqs() == []


def test_no_acknowledgement_removes_a_large_backlog_at_once(large: Pool) -> None:
    assert large.acknowledge(301) is Reason.BACKLOG_TOO_LARGE
    assert large.acknowledge(300).acknowledged == 300


@pytest.mark.parametrize("size", ["pool", "large"])
def test_a_bounded_purge_keeps_what_arrived_later(size: str, request: pytest.FixtureRequest) -> None:
    store: Pool = request.getfixturevalue(size)
    later = {"seconds": store.now_ms // 1_000 + 60}
    store.add(3)
    store.add(1, deliver_time=later)
    store.lease(2)
    seen = store.queue()
    bounds = {"before_seq": seen.next_seq, "through_revision": store.machine.revision}
    store.add(2)
    store.add(1, deliver_time=later)
    assert store.do("purge_queue", message_pb2.PurgeQueueRequest(**QUEUE, **bounds)).purged == seen.live
    assert store.lease(5)[1] == [seen.next_seq, seen.next_seq + 1]
    while next(store.state.scan(*keys.of_user_range("bob", queue_removals.TAG)), None):
        store.pass_time(2_000)
    assert store.do("purge_queue", message_pb2.PurgeQueueRequest(**QUEUE, **bounds)).purged == 0
    assert (store.queue().live, store.queue().scheduled) == (2, 1)
    assert store.findings() == []


@PATCHES_THE_BUDGET
def test_a_large_purge_hides_the_jobs_at_once(large: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    large.add(1, deliver_time={"seconds": large.now_ms // 1_000 + 2})
    large.report(large.lease(2)[0], release_seqs=[1, 2])
    with monkeypatch.context() as patch:
        patch.setattr(UserSpace, "is_spent", True)
        assert large.purge().purged == 1_000
    large.add(1)
    assert large.seqs() == [1_001]
    assert large.lease(5)[1] == [1_001]
    while next(large.state.scan(*keys.of_user_range("bob", queue_removals.TAG)), None):
        large.pass_time(2_000)
    assert (large.queue().live, large.queue().scheduled) == (1, 0)
    assert large.queue("bob", "spare").live == 1_002


def test_a_failed_job_stays_queued_if_the_dead_letters_are_full(
    large: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dead_letters, "QUEUE_MESSAGES_MAX", 1)
    large.acknowledge(nacks=(1, 2, 3) * 2 * ATTEMPTS_MAX)
    assert large.dead_seqs() == [1]
    large.delete_dead_letters()
    large.acknowledge(nacks=(3,))
    assert large.dead_seqs() == [3]


def test_the_work_does_not_grow_with_the_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    """Half of the jobs wait for a retry. The work is the number of rows that are read or written."""

    def rows_touched(size: int) -> dict[str, int]:
        pool, counts = Pool(), {}
        pool.add(size, ttl={"seconds": 100})
        for _ in range(size // 200):
            revision, seqs = pool.lease(100)
            pool.report(revision, nacks=[{"seq": seq, "delay": {"seconds": 50}} for seq in seqs])
        for name, after_ms, action in (
            ("send", 0, lambda: pool.add(1)),
            ("lease", LEASE_MS, lambda: pool.lease(10)),
            ("retry", 50_000, lambda: [pool.lease(10) for _ in range(11)]),
            ("expiry", 50_000, pool.pass_time),
        ):
            pool.now_ms += after_ms
            with monkeypatch.context() as patch:
                touched = _count_rows(pool, patch)
                action()
            counts[name] = len(touched)
        return counts

    small, ten_times = rows_touched(600), rows_touched(6_000)
    assert {name: count for name, count in ten_times.items() if count > 1.2 * small[name]} == {}


def _count_rows(pool: Pool, patch: pytest.MonkeyPatch) -> list[object]:
    """Returns a list that grows with each row that the state reads or writes."""
    touched: list[object] = []
    kind = type(pool.state)

    def counting(method: Any) -> Any:
        return lambda *arguments: (touched.append(None), method(*arguments))[1]

    def scan(*arguments: Any, original: Any = kind.scan, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        for row in original(*arguments, **options):
            touched.append(None)
            yield row

    for name in ("get", "put", "delete"):
        patch.setattr(kind, name, counting(getattr(kind, name)))
    patch.setattr(kind, "scan", scan)
    return touched
