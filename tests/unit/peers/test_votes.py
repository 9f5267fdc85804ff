"""A candidate learns this node's vote, or that there is none."""

from __future__ import annotations

import asyncio

from kvraft.node.membership.initial_members import AddressBook
from kvraft.peers.network import PeerNetwork
from kvraft.raft.configuration import Configuration
from kvraft.raft.messages import RequestVote, RequestVoteResponse
from kvraft.raft.types import Index, NodeId, Term
from kvraft.storage.interfaces import Identity

SELF, CANDIDATE = NodeId(1), NodeId(2)


def request(term: int) -> RequestVote:
    return RequestVote(
        sender=CANDIDATE, target=SELF, term=Term(term), last_log_index=Index(0), last_log_term=Term(0)
    )


def answer(term: int) -> RequestVoteResponse:
    return RequestVoteResponse(sender=SELF, target=CANDIDATE, term=Term(term), granted=True)


IDENTITY = Identity(cluster_id=1, cluster_name="test", node_id=SELF, incarnation=1, founders=Configuration())
NO_ADDRESSES = AddressBook(Configuration(), {})


def test_newest_vote_request_gets_the_response_and_ignored_ones_time_out() -> None:
    async def vote() -> None:
        network = PeerNetwork(identity=IDENTITY, address_book=NO_ADDRESSES, vote_timeout_ms=10_000)
        first = asyncio.create_task(network.vote(request(1)))
        await asyncio.sleep(0)
        second = asyncio.create_task(network.vote(request(2)))
        assert await first is None
        network.send(answer(2))
        assert await second == answer(2)
        network.send(answer(2))  # nobody waits

        hasty = PeerNetwork(identity=IDENTITY, address_book=NO_ADDRESSES, vote_timeout_ms=1)
        assert await hasty.vote(request(1)) is None

    asyncio.run(vote())
