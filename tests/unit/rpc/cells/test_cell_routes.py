"""Every RPC has a decision on which cell serves it."""

from __future__ import annotations

from kvraft.api.operations import of_rpc
from kvraft.rpc.cells.routes import Route, route_of
from kvraft.rpc.registry import client_services

METHODS = [method for service in client_services() for method in service.methods]


def test_reads_that_are_not_forwarded_are_those_that_reach_other_cells_themselves_or_need_none() -> None:
    reads = {each.name: route_of(each) for each in METHODS if not of_rpc(each.full_name).changes_state}
    assert {name for name, route in reads.items() if route is Route.HANDLER} == {
        "DownloadMedia",
        "FindUsers",
        "GetCellRestore",
        "GetPresence",
        "GetShardMap",
        "GetShardUsage",
        "ListCells",
        "ListOwnedKeys",
        "ListQueues",
        "ListSessions",
        "ListSubscriptions",
        "WatchPresence",
    }
    assert {name for name, route in reads.items() if route is Route.CONTACTED} == {
        "Backup",
        "CheckState",
        "PreviewLifetimePolicy",
        "GetErasure",
        "HashLog",
        "ListAuditEntries",
        "ListLargestOwners",
        "ScanState",
        "Status",
        "WhoAmI",
    }


def test_writes_whose_handlers_read_the_state_are_forwarded() -> None:
    routes = {each.name: route_of(each) for each in METHODS}
    assert routes["KeepAliveLease"] is routes["KeepAliveLeases"] is Route.HOME
    assert routes["ExportUser"] is routes["ListMedia"] is Route.OWNER
