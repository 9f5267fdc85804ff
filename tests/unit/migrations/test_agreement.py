"""The agreement under competing proposers, lost messages and reordering."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvraft.internal.v1.migration_pb2 import AgreeRequest, AgreeResponse, LogPosition
from kvraft.migrations.agreement import Acceptor, propose


async def simulate(seed: int, acceptor_class: type[Acceptor]) -> None:
    rng = random.Random(seed)
    logs = [(rng.randint(1, 3), rng.randint(1, 9)) for _ in range(rng.choice((2, 3, 4, 5)))]
    disks = [[AgreeResponse(position=LogPosition(term=term, index=index))] for term, index in logs]
    quorum = len(logs) // 2 + 1

    def restarted(node: int) -> Acceptor:
        return acceptor_class(disks[node][-1], disks[node].append)

    async def run(node: int) -> tuple[int, int]:
        async def broadcast(request: AgreeRequest) -> list[AgreeResponse]:
            responses = [restarted(node).handle(request)]
            for peer in rng.sample(range(len(logs)), len(logs)):
                if rng.random() < 0.2:
                    await asyncio.sleep(0)
                if peer != node and rng.random() < 0.7:
                    response = restarted(peer).handle(request)
                    responses += [response] if rng.random() < 0.9 else []
            return responses

        while (position := await propose(node + 1, quorum, broadcast)) is None:  # noqa: ASYNC110
            await asyncio.sleep(0)
        if rng.random() < 0.5:  # otherwise the node crashes first
            restarted(node).decide(position)
        return position.term, position.index

    chosen = set(await asyncio.gather(*map(run, range(len(logs)))))
    assert len(chosen) == 1, f"seed {seed}: disagreement"
    assert chosen.pop() in sorted(logs)[quorum - 1 :], f"seed {seed}: committed entries are lost"


class ForgetsAccepted(Acceptor):
    def handle(self, request: AgreeRequest) -> AgreeResponse:
        self.state.ClearField("accepted")
        return super().handle(request)


class ForgetsPromises(Acceptor):
    def handle(self, request: AgreeRequest) -> AgreeResponse:
        if request.HasField("position"):
            self.state.ClearField("promised")
        return super().handle(request)


async def simulate_many(acceptor_class: type[Acceptor]) -> None:
    for seed in range(400):
        await simulate(seed, acceptor_class)


def test_all_nodes_choose_one_log_that_is_as_recent_as_a_majority() -> None:
    asyncio.run(simulate_many(Acceptor))


@pytest.mark.parametrize("mutant", [ForgetsAccepted, ForgetsPromises])
def test_the_simulation_detects_a_faulty_acceptor(mutant: type[Acceptor]) -> None:
    with pytest.raises(AssertionError, match="disagreement"):
        asyncio.run(simulate_many(mutant))
