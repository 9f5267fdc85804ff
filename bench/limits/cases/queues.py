"""Ann's devices with full queues: of small messages, large ones, dead letters and scheduled ones."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from bench.limits.cases import users
from bench.limits.cases.users import ANN, ANN_DEVICE, BOB, DEVICES, PAYLOAD, message, send
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, Fields, timestamp, user_data
from kvraft.api import limits
from kvraft.machine.users.queues.dead_letters import ATTEMPTS_MAX

MESSAGES = limits.QUEUE_MESSAGES_MAX - 10
LARGE_MESSAGES = limits.QUEUE_BYTES_MAX // limits.PAYLOAD_BYTES_MAX - 20
SEQS_MAX = 1_000
_OWN_PAYLOADS = [{"user_id": ANN, "device_id": each, "payload": PAYLOAD} for each in DEVICES]


async def _prepare(cell: Cell) -> None:
    await users.lift_queue_quota(cell)
    await users.register(cell, [ANN], len(DEVICES))
    await users.register(cell, [BOB])
    await cell.write(users.push_tokens([ANN], len(DEVICES)))


def _small(cell: Cell, **options: Any) -> Iterator[Fields]:
    """Yields the sends that fill Ann's queues. Each message is in all indexes of a queue."""
    for number in range(cell.scaled(MESSAGES)):
        sent = message(number, BOB, user_id=ANN, request_receipt=True)
        yield send(sent, collapse_key=str(number), **options)


def _large(cell: Cell, **options: Any) -> Iterator[Fields]:
    """Like `_small`. Each device has a payload of its own, so the queues share no body."""
    for number in range(cell.scaled(LARGE_MESSAGES)):
        sent = message(number, BOB, b"", user_id=ANN, sender_device_id=DEVICES[0], request_receipt=True)
        yield send(sent, device_payloads=_OWN_PAYLOADS, **options)


async def _last_seq(cell: Cell) -> int:
    return int((await cell.call("GetQueue", **ANN_DEVICE)).queue.next_seq - 1)


async def _acknowledge(cell: Cell) -> None:
    await cell.call("AcknowledgeMessages", **ANN_DEVICE, through_seq=await _last_seq(cell))


async def _reject(cell: Cell) -> None:
    seqs = range(1, min(SEQS_MAX, await _last_seq(cell)) + 1)
    await cell.call(
        "AcknowledgeMessages", **ANN_DEVICE, nacks=[{"seq": each, "reason": "r" * 256} for each in seqs]
    )


async def _receive(cell: Cell) -> None:
    """Attaches all devices with the largest window, and reads until each has a delivery."""
    lease_id = (await cell.call("GrantLease", ttl_ms=limits.LEASE_TTL_MS_MAX)).lease.lease_id
    waiting = {}
    for number, device_id in enumerate(DEVICES, 1):
        device = {"user_id": ANN, "device_id": device_id}
        epoch = (await cell.call("OpenSession", **device, lease_id=lease_id)).session.epoch
        waiting[number] = {
            "attachment_id": number,
            "epoch": epoch,
            "window_messages": limits.WINDOW_MESSAGES_MAX,
            **device,
        }
    async with cell.stream("ReceiveMessages") as stream:
        await stream.send(commands=[{"attach": each} for each in waiting.values()])
        while waiting:
            for event in (await stream.read()).events:
                assert not event.HasField("closed"), event
                if event.HasField("delivery"):
                    waiting.pop(event.attachment_id, None)


async def _connect(cell: Cell) -> None:
    """Connects a device that has processed its whole queue, as a gateway would."""
    hello = {**ANN_DEVICE, "processed_through_seq": await _last_seq(cell)}
    async with cell.stream("Multiplex") as stream:
        await stream.send(gateway_key=bytes(32), commands=[{"handle": 1, "open": {"hello": hello}}])
        while not (events := [each for each in (await stream.read()).events if each.handle]):
            pass
        assert events[0].HasField("opened"), events[0]
        await stream.send(commands=[{"handle": 1, "acknowledge_through_seq": hello["processed_through_seq"]}])
        await stream.send(commands=[{"handle": 1, "close": {}}])
        while not any(each.closed_status for each in (await stream.read()).events):
            pass


async def _purge_all(cell: Cell) -> None:
    await cell.write(user_data("purge_queue", user_id=ANN, device_id=each) for each in DEVICES)


async def _suspend(cell: Cell) -> None:
    await cell.call("SuspendUser", user_id=ANN, end_time=timestamp(cell.now_ms() + limits.DAY_MS))


async def _remove_device(cell: Cell) -> None:
    if len((await cell.call("ListDevices", user_id=ANN)).devices) == 1:  # the last cannot be removed
        await cell.call("RegisterDevice", user_id=ANN, device_id=DEVICES[1])
    await cell.call("RemoveDevice", **ANN_DEVICE)


async def _prune(cell: Cell) -> None:
    await cell.call("UpdateQuotas", absent_after={"seconds": 1})
    await cell.call("SendMessage", message=message("late", BOB, user_id=ANN))
    await cell.sleep_until(cell.now_ms() + 2_000)


def _add_removals(state: State) -> None:
    """Declares the cases that empty the queues of any state."""
    state.call("LookupMessage", user_id=ANN, sender_id=BOB, message_id="unknown")
    state.call("PurgeQueue", DESTROYS, **ANN_DEVICE)
    state.add("RemoveDevice", "RemoveDevice", _remove_device, DESTROYS)
    users.add_whole_user(state)


async def _lease(cell: Cell) -> None:
    """Leases the most messages, and rejects them with the next lease."""
    most = {**ANN_DEVICE, "max_messages": limits.LEASED_MESSAGES_MAX}
    leased = await cell.call("LeaseMessages", **most)
    nacks = [{"seq": each.seq} for each in leased.deliveries]
    await cell.call("LeaseMessages", **most, previous_lease_revision=leased.lease_revision, nacks=nacks)


def _add_deliveries(state: State) -> None:
    """Declares the cases of a state with waiting messages."""
    state.call("PullMessages", **ANN_DEVICE, max_messages=256)
    state.add("LeaseMessages", "LeaseMessages", _lease, DESTROYS)
    state.add("ReceiveMessages", "ReceiveMessages", _receive, DESTROYS)
    state.add("AcknowledgeMessages-nacks", "AcknowledgeMessages", _reject)
    state.add("AcknowledgeMessages", "AcknowledgeMessages", _acknowledge, DESTROYS)
    state.add("Multiplex", "Multiplex", _connect, DESTROYS)
    state.add("Pipeline-purges", "Pipeline", _purge_all, DESTROYS)
    state.add("UpdateQuotas-absence", "UpdateQuotas", _prune, DESTROYS)
    state.call("ClearConversation", DESTROYS, user_id=ANN, peer_id=BOB)


@State.of(gate_scale=0.15)
async def full_queues(cell: Cell) -> None:
    await _prepare(cell)
    cell.notes["first"], *_ = await cell.write(_small(cell, ttl={"seconds": 86_400}, keep_history=True))


full_queues.call("GetQueue", **ANN_DEVICE)
full_queues.call("ListDevices", user_id=ANN)
full_queues.call("GetUserStatus", user_id=ANN)
full_queues.call("RegisterDevice", **ANN_DEVICE)
full_queues.call("SendMessage", message=message("last", BOB, PAYLOAD, user_id=ANN), keep_history=True)
full_queues.call("BlockUser", user_id=ANN, blocked_id=BOB)
full_queues.call("UnblockUser", user_id=ANN, blocked_id=BOB)


@full_queues.case("EditMessage")
async def queued(cell: Cell) -> None:
    target = {"message_id": "0", "sender_id": BOB, "user_id": ANN, "revision": cell.notes["first"]}
    await cell.call("EditMessage", **target, payload=PAYLOAD)
    await cell.call("DeleteMessage", **target)


@full_queues.case("MarkRead")
async def everything(cell: Cell) -> None:
    revision = (await cell.call("Status")).header.revision
    await cell.call("MarkRead", user_id=ANN, peer_id=BOB, through_revision=revision)


@full_queues.case("GetUndeliveredMessages", DESTROYS)
async def purged(cell: Cell) -> None:
    await _purge_all(cell)
    await cell.begin()
    await cell.call("GetUndeliveredMessages", user_id=ANN)


_add_deliveries(full_queues)
full_queues.add("SuspendUser", "SuspendUser", _suspend, DESTROYS)
full_queues.call("RevokeSessions", DESTROYS, user_id=ANN)
_add_removals(full_queues)


@State.of(gate_scale=0.3)
async def large_queues(cell: Cell) -> None:
    await _prepare(cell)
    await cell.write(_large(cell, keep_history=True))


@large_queues.case("BatchCall")
async def pulls(cell: Cell) -> None:
    await cell.batch_call("PullMessages", [{**ANN_DEVICE, "max_messages": 256}] * limits.BATCH_CALL_MAX)


_add_deliveries(large_queues)
_add_removals(large_queues)


async def _kill_all(cell: Cell) -> None:
    """Makes dead letters of the first device's messages."""
    last = await _last_seq(cell)
    for first in range(1, last + 1, SEQS_MAX):
        nacks = [{"seq": seq} for seq in range(first, min(last + 1, first + SEQS_MAX))]
        await cell.write([user_data("acknowledge_messages", **ANN_DEVICE, nacks=nacks)] * ATTEMPTS_MAX)
    assert (await cell.call("GetQueue", **ANN_DEVICE)).queue.dead_letters == last


async def _prepare_one_device(cell: Cell) -> None:
    await users.lift_queue_quota(cell)
    await users.register(cell, [ANN, BOB])


def _bodies(cell: Cell, **options: Any) -> Iterator[Fields]:
    """Yields sends that reach both limits of a queue."""
    payload = PAYLOAD[: limits.QUEUE_BYTES_MAX // limits.QUEUE_MESSAGES_MAX - 600]
    for number in range(cell.scaled(MESSAGES)):
        yield send(message(number, BOB, payload, user_id=ANN), collapse_key=str(number), **options)


@State.of(gate_scale=0.2)
async def dead_letters(cell: Cell) -> None:
    await _prepare_one_device(cell)
    await cell.write(_bodies(cell))
    await _kill_all(cell)


dead_letters.listing("ListDeadLetters", **ANN_DEVICE)
dead_letters.call("PreviewLifetimePolicy")
dead_letters.call("UpdateLifetimePolicy", DESTROYS, policy="LIFETIME_POLICY_STANDARD")
dead_letters.call("RedriveDeadLetters", DESTROYS, **ANN_DEVICE)
dead_letters.call("DeleteDeadLetters", DESTROYS, **ANN_DEVICE)
_add_removals(dead_letters)


@State.of(gate_scale=0.15)
async def scheduled(cell: Cell) -> None:
    await _prepare(cell)
    await cell.write(_small(cell, deliver_time=timestamp(cell.now_ms() + users.YEAR_MS // 2)))


scheduled.call("DeleteMessage", message_id="0", sender_id=BOB, user_id=ANN)
_add_removals(scheduled)


@State.of(gate_scale=0.12)
async def due_messages(cell: Cell) -> None:
    """Each case sends its own messages, because they fall due."""
    await _prepare(cell)


def _add_due(name: str, sends: Any, option: str) -> None:
    async def fall_due(cell: Cell) -> None:
        deadline_ms = cell.deadline_ms()
        await cell.write(sends(cell, **{option: timestamp(deadline_ms)}))
        await cell.await_deadline(deadline_ms)

    due_messages.add(f"Pipeline-{name}", "Pipeline", fall_due, DESTROYS)


_add_due("expiry", _small, "expire_time")
_add_due("large-expiry", _large, "expire_time")
_add_due("schedule", _small, "deliver_time")
_add_due("large-schedule", _large, "deliver_time")


@due_messages.case("Pipeline", DESTROYS)
async def dead_letter_expiry(cell: Cell) -> None:
    await cell.write(user_data("remove_device", user_id=ANN, device_id=each) for each in DEVICES[1:])
    deadline_ms = cell.deadline_ms()
    await cell.write(_bodies(cell, expire_time=timestamp(deadline_ms)))
    await _kill_all(cell)
    await cell.await_deadline(deadline_ms)
