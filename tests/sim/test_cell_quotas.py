"""Random sends among three cells against a small history quota, while backups hold back their effects.

The model is the list of acknowledged messages. Every participant must end with exactly those, and nobody's
history may exceed the quota by more than what was held back.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from random import Random

import pytest

from kvraft.machine.users.core import quotas
from kvraft.machine.users.history import eviction, fullness, sizes
from kvraft.machine.users.messages import sends
from kvraft.node.cells.sender_rows import SenderRows
from tests.sim.cells.chatting import ANN, BOB, CY, Chat
from tests.sim.cells.mutants import _edit
from tests.sim.cells.site import on_three_cells

QUOTA, SIZE, HELD = 256 << 10, 20_000, 6
USERS = (ANN, BOB, CY)


class Model:
    def __init__(self, chat: Chat) -> None:
        self.chat, self.accepted, self.refusals = chat, defaultdict(list), 0

    async def offer(self, sender: str, to: str, name: str, size: int = SIZE) -> None:
        request = self.chat.request(sender, to, name)
        request.message.payload = bytes(size)
        if isinstance(response := await self.chat.client.write(request), str):
            assert response == "HISTORY_FULL"
            self.refusals += 1
        else:
            self.accepted[sender, to].append(name)
            self.accepted[to, sender].append(name)

    async def check(self) -> None:
        await self.chat.settle()
        for (user, peer), names in self.accepted.items():
            assert sorted(await self.chat.history(user, peer)) == sorted(names), "a message is lost"
        for cell_id, user in enumerate(USERS):
            used = sizes.history_bytes(self.chat.site.node(cell_id).state, user)
            assert used <= QUOTA + HELD * SIZE, "the quota is exceeded"
        assert self.refusals


async def begin(chat: Chat) -> Model:
    """Everyone has written to everyone, so that no conversation is a stranger's."""
    await chat.site.apply(0, update_quotas={"quotas": {"user_history_bytes": QUOTA}})
    await asyncio.sleep(2)
    model = Model(chat)
    for sender, to in ((sender, to) for sender in USERS for to in USERS if sender != to):
        await model.offer(sender, to, f"{sender}-{to}", 1)
    return model


async def random_sends(chat: Chat) -> None:
    model, chance = await begin(chat), Random(1)
    for number in range(40):
        if number == 16:
            await chat.hold()
        elif number == 16 + HELD:
            await chat.settle()
        await model.offer(*chance.sample(USERS, 2), f"m{number}")
    await model.check()


async def one_sender(chat: Chat) -> None:
    """Only the sender's own history fills, and its last entries arrive when it is already full."""
    model = await begin(chat)
    for number in range(24):
        if number == 10:
            await chat.hold()
        elif number == 10 + HELD:
            await chat.settle()
        await model.offer(ANN, (BOB, CY)[number % 2], f"m{number}")
    await model.check()


@pytest.mark.parametrize("story", [random_sends, one_sender])
def test_a_full_history_refuses_and_loses_nothing_in_any_cell(story) -> None:
    on_three_cells(lambda site: story(Chat(site)))


MUTANTS = {
    "a late entry evicts": [_edit(eviction, "_victim", "if not quotas.", "if False and quotas.")],
    "the default policy evicts": [
        _edit(quotas, "history_policy", "if level < features.LASTING_HISTORY", "if True")
    ],
    "the sender's quota is ignored": [_edit(fullness, "refusal", "space.foreign, keys", "space.state, keys")],
    "the sender's totals are not attached": [
        _edit(SenderRows, "attach", "if fullness.", "if False and fullness."),
        _edit(sends, "_reads", "if request.keep_history and", "if False and"),
    ],
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", MUTANTS)
def test_a_quota_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for edit in MUTANTS[name]:
        edit(monkeypatch)
    with pytest.raises(AssertionError, match=r"a message is lost|the quota is exceeded"):
        on_three_cells(lambda site: one_sender(Chat(site)))
