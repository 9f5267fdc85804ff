"""The nodes that --endpoints omits, as when it names an admin socket or a load balancer."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TypeVar

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import NOT_QUERIED, answering, unreachable
from kvctl.printing.output import warn
from kvctl.settings import Settings
from kvctl.sharding.cells import cells_of

AnswerT = TypeVar("AnswerT")


def unlisted(
    answers: Mapping[str, library.Status | library.KvraftError], cells: Iterable[library.Cell] = ()
) -> list[str]:
    """Returns the addresses of the responding nodes' fellow members, and of the nodes of further `cells`,
    unless they have been queried. A member that has not started yet has nothing to report."""
    statuses, shard_map = answering(answers), library.ShardMap(cells=tuple(cells))
    queried = {(each.header.cluster_id, each.header.member_id) for each in statuses.values()}
    by_age = sorted(statuses.values(), key=lambda each: each.applied_index)
    addresses = [
        member.client_address
        for cluster_id, newest in {each.header.cluster_id: each for each in by_age}.items()
        for member in newest.members
        if (cluster_id, member.id) not in queried and (member.incarnation or not member.learner)
    ]
    reached = set(cells_of(statuses, shard_map).values())
    addresses += [each for cell in shard_map.cells if cell.cell_id not in reached for each in cell.endpoints]
    return [each for each in dict.fromkeys(addresses) if each and each not in answers]


def with_all_members(
    settings: Settings,
    answers: Mapping[str, library.Status | library.KvraftError],
    cells: Sequence[library.Cell] = (),
) -> dict[str, library.Status | library.KvraftError]:
    """Adds the status or error of every other member, also of further `cells`. A node may know members that
    the shard map or another node lacks."""
    found = dict(answers)
    while others := unlisted(found, cells):
        found |= statuses_at(settings, others)
    return found


def statuses_at(
    settings: Settings, addresses: Sequence[str], *, with_load: bool = False
) -> dict[str, library.Status | library.KvraftError]:
    """Returns a status or an error for each address."""
    return query_at(settings, addresses, lambda client: client.cluster.status_of_all(with_load=with_load))


def query_at(
    settings: Settings,
    addresses: Sequence[str],
    query: Callable[[library.SyncClient], Mapping[str, AnswerT | library.KvraftError]],
) -> dict[str, AnswerT | library.KvraftError]:
    """Queries nodes directly, or through the admin socket. Returns a response or an error for each."""
    from kvraft.client.wire.cell_map import may_contact
    from kvraft.client.wire.endpoint import parse_endpoints

    configured = parse_endpoints(settings.endpoints, encrypted=settings.tls is not None)
    exposes_token = settings.token_file is not None and settings.tls is None
    allowed = [each for each in addresses if may_contact(each, configured, exposes_token=exposes_token)]
    answers: Mapping[str, AnswerT | library.KvraftError] = {}
    if allowed:
        with connect(settings, endpoints=",".join(allowed)) as client:
            answers = query(client)
    why = "it is another host's loopback address, or a token would be sent without TLS"
    skipped = library.Unavailable(f"not queried, because {why}; add it to --endpoints", reason=NOT_QUERIED)
    return {each: answers.get(each, skipped) for each in addresses}


def warn_of_missing(answers: Mapping[str, library.Status | library.KvraftError]) -> None:
    """Names the nodes that returned no status."""
    for address, answer in answers.items():
        if isinstance(answer, library.KvraftError):
            warn(f"the status and alarms of {address} are unknown: {unreachable(answer)}")
