"""The nodes that --endpoints omits, as when it names an admin socket or a load balancer."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering, unreachable
from kvctl.printing.output import warn
from kvctl.settings import Settings
from kvctl.sharding.cells import cells_of
from kvraft.api import advice

if TYPE_CHECKING:
    from kvraft.client import Cell, KvraftError, Status


def unlisted(answers: Mapping[str, Status | KvraftError], cells: Iterable[Cell] = ()) -> list[str]:
    """Returns the addresses of the responding nodes' fellow members, and of the nodes of further `cells`,
    unless they have been queried. A member that has not started yet has nothing to report."""
    from kvraft.client import ShardMap

    statuses, shard_map = answering(answers), ShardMap(cells=tuple(cells))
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


def reports_all_members(answers: Mapping[str, Status | KvraftError]) -> bool:
    """Returns whether the nodes' configuration lets unlisted members affect exit codes and JSON."""
    reported = (each.recommended_settings for each in answering(answers).values())
    return any(advice.has_policy(each, "report_all_members") for each in reported)


def statuses_at(
    settings: Settings, addresses: Sequence[str], *, with_load: bool = False
) -> dict[str, Status | KvraftError]:
    """Queries nodes directly, or through the admin socket. Returns a status or an error for each."""
    from kvraft.api.reasons import Reason
    from kvraft.client import Unavailable
    from kvraft.client.wire.cell_map import may_contact
    from kvraft.client.wire.endpoint import parse_endpoints

    configured = parse_endpoints(settings.endpoints, encrypted=settings.tls is not None)
    exposes_token = settings.token_file is not None and settings.tls is None
    allowed = [each for each in addresses if may_contact(each, configured, exposes_token=exposes_token)]
    answers: dict[str, Status | KvraftError] = {}
    if allowed:
        with connect(settings, endpoints=",".join(allowed)) as client:
            answers = client.cluster.status_of_all(with_load=with_load)
    why = "not queried: it is another host's loopback address, or a token would be sent without TLS"
    skipped = Unavailable(why, reason=Reason.CONNECT_FAILED.name)
    return {each: answers.get(each, skipped) for each in addresses}


def warn_of_missing(answers: Mapping[str, Status | KvraftError]) -> bool:
    """Names the nodes that returned no status, and returns whether there are any."""
    from kvraft.client import KvraftError

    missing = {address: each for address, each in answers.items() if isinstance(each, KvraftError)}
    for address, error in missing.items():
        warn(f"the status and alarms of {address} are unknown: {unreachable(error)}")
    return bool(missing)
