"""The retries and receipts of a send whose sender's ID gets a new owner."""

from __future__ import annotations

import asyncio
from functools import partial
from unittest.mock import Mock

import pytest

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features
from kvraft.machine.users.core import user_incarnations
from kvraft.machine.users.messages.deduplication import SendRecord
from kvraft.machine.users.queues import queues
from tests.sim.cells.clients import Clients
from tests.sim.cells.cluster import World
from tests.sim.cells.mail import Mail
from tests.sim.cells.mutants import _edit
from tests.sim.cells.simulation import run
from tests.sim.cells.site import ThreeCells, on_three_cells, send, succeeded
from tests.sim.cells.workload import STEADY, USERS

SENDER = USERS[-1]
STORIES = {
    "send erase register send send": 1,
    "send erase send": 0,
    "erase register send send": 0,
    "erase register send erase send": 0,
    "erase send register erase send": 1,
    "send erase register send erase register send": 2,
}
"""The operations, and how often the message is accepted again."""


async def story(operations: str, world: World, mail: Mail) -> None:
    await Clients(world, mail).set_up()
    message = {"message_id": "m1", "sender_id": SENDER, "user_id": STEADY[0], "content_type": 1}
    for number, operation in enumerate(operations.split(), 1_000):
        user = {"user_id": SENDER, "request_id": {"sequence": number}}
        commands = {
            "send": {"send_message": {"message": message | {"payload": b"1"}, "keep_history": True}},
            "erase": {"erase_user": user},
            "register": {"register_device": user | {"device_id": "phone"}},
        }
        world.cells[0].leader.write(
            Command(user_data=commands[operation]).SerializeToString(), lambda _: None
        )
        await asyncio.sleep(0.2)
    mail.check_at_rest()


@pytest.mark.parametrize(("operations", "count"), STORIES.items())
def test_each_owner_of_an_id_sends_a_message_once(operations: str, count: int) -> None:
    result = run(1, story=partial(story, operations))
    assert result.failure is None
    assert result.events["send_message"] == 1 + count


@pytest.mark.parametrize("operations", [each for each in STORIES if each.endswith("send send")])
def test_a_duplicate_from_the_new_owner_is_detected(operations: str, monkeypatch: pytest.MonkeyPatch) -> None:
    always_void = "if revocations.find(state, message.sender_id).reuse_time_ms: return True\n    is_other ="
    _edit(SendRecord, "_is_void", "is_other =", always_void)(monkeypatch)
    assert "applied again" in str(run(1, story=partial(story, operations)).failure)


@pytest.mark.parametrize("cell_id", [1, 2], ids=["to the same cell", "to another cell"])
@pytest.mark.parametrize(("level", "copies"), [(5, 1), (4, 2)], ids=["level 5", "as 0.5.0 applied it"])
def test_a_delayed_attempt_of_an_erased_sender_is_not_a_message_of_the_new_owner(
    cell_id: int, level: int, copies: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.sim.cells.simulation.World", partial(World, level=level))
    monkeypatch.setattr(features, "SERVED", level)  # as in the release that wrote such a log

    async def delayed(site: ThreeCells) -> None:
        sender, recipient, cell = site.user(1), site.user(cell_id, 1), site.world.cells[cell_id]
        cell.commit = Mock(wraps=cell.commit)
        await site.write(0, send(recipient, "secret", sender, copy_to_sender=True))
        attempt = next(each.args[0] for each in cell.commit.call_args_list if b"secret" in each.args[0])
        await site.apply(1, erase_user={"user_id": sender})
        await site.apply(1, register_device={"user_id": sender, "device_id": "phone"})
        await asyncio.sleep(2)
        assert all(map(succeeded, cell.commit(attempt).result.answers))
        assert site.queue(recipient) == ["secret"] * copies

    on_three_cells(delayed)


async def gets_receipt(site: ThreeCells, *, is_own_message: bool) -> bool:
    """Returns whether an ID's new owner gets the receipt for a message that the recipient's cell has dated on
    the wrong side of the erasure."""
    sender, recipient = site.user(1), site.user(2)
    site.world.cells[1 if is_own_message else 2].skew_ms = 800
    message = send(recipient, "m", sender)
    message.user_data.send_message.message.request_receipt = True
    if not is_own_message:
        assert succeeded(await site.write(0, message))
    await site.apply(0, erase_user={"user_id": sender})
    await site.apply(0, register_device={"user_id": sender, "device_id": "phone"})
    if is_own_message:
        assert succeeded(await site.write(0, message))
    else:
        await asyncio.sleep(3)  # until the recipient's cell knows of the erasure
    (delivery,) = queues.live_after(site.node(2).state, recipient, "phone", 0, 0)
    await site.apply(
        0, acknowledge_messages={"user_id": recipient, "device_id": "phone", "through_seq": delivery.seq}
    )
    await asyncio.sleep(3)
    return bool(site.queue(sender))


@pytest.mark.parametrize("is_own_message", [False, True])
def test_a_new_owner_gets_only_their_own_receipts_despite_clock_skew(is_own_message: bool) -> None:
    async def skewed(site: ThreeCells) -> None:
        assert await gets_receipt(site, is_own_message=is_own_message) == is_own_message

    on_three_cells(skewed)


@pytest.mark.sampled
@pytest.mark.parametrize(("is_own_message", "omitted"), [(False, "allows_for_skew"), (True, "is_held")])
def test_a_misdirected_receipt_is_detected(
    is_own_message: bool, omitted: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(user_incarnations, omitted, lambda *_: False)

    async def skewed(site: ThreeCells) -> None:
        assert await gets_receipt(site, is_own_message=is_own_message) != is_own_message

    on_three_cells(skewed)


def test_a_send_just_after_its_senders_erasure_is_not_repeated_for_the_new_owner() -> None:
    async def retried(site: ThreeCells) -> None:
        sender, recipient = site.user(1), site.user(1, 1)
        await site.apply(1, erase_user={"user_id": sender})
        assert succeeded(await site.write(0, send(recipient, "notice", sender)))
        await site.apply(1, register_device={"user_id": sender, "device_id": "phone"})
        assert succeeded(await site.write(0, send(recipient, "notice", sender)))
        assert site.queue(recipient) == ["notice"]

    on_three_cells(retried)
