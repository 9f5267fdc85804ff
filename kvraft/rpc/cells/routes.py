"""Which cell serves each RPC."""

from __future__ import annotations

from enum import Enum, auto

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor

from kvraft.api.operations import operations


class Route(Enum):
    """Where an RPC's handler runs."""

    OWNER = auto()
    """In the cell of the user or group in the operation's owner field."""
    KEYS = auto()
    """In the cell of the request's `owner`, or without one in cell 0."""
    HOME = auto()
    """In cell 0."""
    CONTACTED = auto()
    """In the cell that was called, which is what the response describes."""
    HANDLER = auto()
    """In the cell that was called. The handler, or `Serving.write`, reaches the other cells itself."""


_OF_METHODS = {
    **dict.fromkeys(("GetAuth", "GetQuotas", "KeepAliveLease", "WatchSessions"), Route.HOME),
    **dict.fromkeys(("Get", "Range", "StreamRange"), Route.KEYS),
    "ListOwnedKeys": Route.HANDLER,
    "GetLifetimePolicy": Route.HOME,
    **dict.fromkeys(("LeaseMessages", "LookupMessage", "UploadContacts"), Route.OWNER),
    "PreviewLifetimePolicy": Route.CONTACTED,
    **dict.fromkeys(("WhoAmI", "CheckState", "GetErasure", "ListAuditEntries"), Route.CONTACTED),
    **dict.fromkeys(
        ("FindUsers", "GetPresence", "ListQueues", "ListSessions", "ReceiveMessages", "WatchPresence"),
        Route.HANDLER,
    ),
    # Every node reaches the media store, so the content need not pass through another cell.
    **dict.fromkeys(("UploadMedia", "DownloadMedia"), Route.HANDLER),
}
_OF_SERVICES = {
    "KvService": Route.HOME,
    "LeaseService": Route.HOME,
    "ClusterService": Route.CONTACTED,
    "CellService": Route.HANDLER,
    "ChangeService": Route.HANDLER,
    "PipelineService": Route.HANDLER,
    "DeviceService": Route.CONTACTED,
    "GatewayService": Route.CONTACTED,
}


class NotRoutedError(Exception):
    """Nothing decides which cell serves an RPC."""


def route_of(method: MethodDescriptor) -> Route:
    """Returns the route of an RPC. A unary write has HANDLER by default, because `Serving.write` routes
    it. Raises NotRoutedError."""
    request = message_factory.GetMessageClass(method.input_type)
    operation = operations()[request]
    route = _OF_METHODS.get(method.name)
    if route is None and operation.changes_state and not (method.client_streaming or method.server_streaming):
        route = Route.HANDLER
    route = route or _OF_SERVICES.get(method.containing_service.name)
    if route is None and operation.owners in (("user_id",), ("group_id",)):
        route = Route.OWNER
    if route is None:
        raise NotRoutedError(f"{method.full_name} has no route in {__name__}")
    return route
