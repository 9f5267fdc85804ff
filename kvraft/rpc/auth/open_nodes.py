"""The nodes that serve anonymous clients beyond loopback only until their upgrade is finalized,
directly or through a proxy.

Each of them raises an alarm under its own ID. Finalization is refused while any member has that alarm.
"""

from __future__ import annotations

import asyncio
import math
import re
import time
from contextlib import closing, suppress

from kvraft.api import relay
from kvraft.api.authorization import OPEN_PROXY_HEADER, stays_open
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest
from kvraft.machine.cells import directory
from kvraft.machine.users.auth import rbac
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import header_of
from kvraft.rpc.core.context import Context
from kvraft.v1 import cluster_pb2

STATUS_TIMEOUT_S = 2.0
PROXY_S = 10.0
"""How long a proxy's report counts. Each second, a proxy reports to one of its nodes."""
FIRST_REPORT_S = 3.0
"""How long after its start a node may lack a report, because the proxy must reconnect first."""
ADDRESS_CHARACTERS_MAX = 100
_PROXY_AT = "the gateway, etcd proxy or console at"


class OpenProxies:
    """Notices the gateways, etcd proxies and consoles that would refuse their callers after the upgrade."""

    def __init__(self) -> None:
        self._address, self._reported_s = "", -math.inf
        self.started_s = time.monotonic()

    def note(self, context: Context) -> None:
        """Examines a Status call."""
        if address := header_of(context, OPEN_PROXY_HEADER):
            self._address, self._reported_s = address[:ADDRESS_CHARACTERS_MAX], time.monotonic()

    def latest(self) -> str:
        """Returns the address of the one that has reported last, or "" if none has recently."""
        return self._address if time.monotonic() - self._reported_s < PROXY_S else ""


def alarm(node_id: int, proxy: str = "") -> cluster_pb2.Alarm:
    """Returns the alarm of such a node. `proxy` is the address through which it is open."""
    place = f"{_PROXY_AT} {proxy}" if proxy else f"node {node_id}"
    return cluster_pb2.Alarm(
        kind=cluster_pb2.ALARM_KIND_AUTH_DISABLED,
        member_id=node_id,
        message=f"auth is disabled, so every client that can reach {place} has full access, and "
        f"the upgrade cannot be finalized; {Reason.CLUSTER_OPEN.advice}",
    )


async def check_finalization(node: Serving, proxies: OpenProxies | None) -> None:
    """Raises RequestError if finalizing would make a member of any cell refuse its clients. A member that is
    down has none. One that has just started is asked again, once the proxies have reported to it."""
    if rbac.is_enabled(node.state) or not stays_open(node.members.level):
        return
    own_uptime_s = math.inf if proxies is None else time.monotonic() - proxies.started_s
    if (uptime_s := min([own_uptime_s, *await _check_members(node)])) < FIRST_REPORT_S:
        await asyncio.sleep(FIRST_REPORT_S - uptime_s)
        await _check_members(node)


async def _check_members(node: Serving) -> list[float]:
    """Raises RequestError if a member has the alarm. Returns the uptimes of the others that respond."""
    others = _other_members(node)
    statuses = await asyncio.gather(*(_status_of(node, *each) for each in others))
    found = {(node.cells.cell_id, node.node_id): node.status()} | {
        (cell_id, status.header.member_id): status
        for (cell_id, _), status in zip(others, statuses, strict=True)
    }
    names = dict.fromkeys(
        _proxy_in(each) or f"node {node_id}" + (f" of cell {cell_id}" if node.cells.is_sharded else "")
        for (cell_id, node_id), status in sorted(found.items())
        for each in status.advisory_alarms
        if each.kind == cluster_pb2.ALARM_KIND_AUTH_DISABLED and each.member_id
    )
    if names:
        raise RequestError.of(Reason.CLUSTER_OPEN, f"`require_auth` is not set on {', '.join(names)}")
    return [each.uptime_ms / 1_000 for each in statuses if each.header.member_id]


def _proxy_in(raised: cluster_pb2.Alarm) -> str:
    found = re.search(rf"{_PROXY_AT} \S+", raised.message)
    return found[0] if found else ""


def _other_members(node: Serving) -> list[tuple[int, str]]:
    """Returns their cells and peer addresses."""
    cells = node.cells
    own = [
        (cells.cell_id, cells.endpoint.address_book.addresses_of(each).peer_address)
        for each in node.members.records
        if each.node_id != node.node_id
    ]
    others = [cell for cell in directory.live_cells(cells.shard_map()) if cell.cell_id != cells.cell_id]
    return own + [(cell.cell_id, each.peer_address) for cell in others for each in cell.members]


async def _status_of(node: Serving, cell_id: int, peer_address: str) -> cluster_pb2.StatusResponse:
    """Returns a member's status, which is empty if it does not respond."""
    connection = f"node {node.node_id} of cell {node.cells.cell_id}"
    opening = TunnelRequest.Opening(method=relay.STATUS, connection=connection, is_local=True)
    first = TunnelRequest(opening=opening, request=b"", is_last=True)
    with suppress(RequestError, TimeoutError):
        async with asyncio.timeout(STATUS_TIMEOUT_S):
            with closing(await node.cells.links.tunnel_to(cell_id, peer_address, first)) as tunnel:
                return cluster_pb2.StatusResponse.FromString((await tunnel.read()).response)
    return cluster_pb2.StatusResponse()
