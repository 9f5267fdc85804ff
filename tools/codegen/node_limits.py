"""The sections of docs/reference/limits.md that take their values from the node's own modules."""

from __future__ import annotations

from kvraft.api.limits import NODE_WATCHES_MAX, REQUEST_BYTES_MAX
from kvraft.node.deliveries import delivery, delivery_stream, queue_waiters
from kvraft.node.reads import views
from kvraft.node.settings import NodeSettings
from kvraft.peers import channels
from kvraft.raft.settings import Settings
from kvraft.rpc.admission import calls, sending
from kvraft.rpc.batching import outbox
from kvraft.transport import floods
from kvraft.transport import limits as transport

Row = tuple[str, str, str]
"""A resource, its limit, and what happens beyond it."""

_PORT = transport.Limits(message_bytes_max=REQUEST_BYTES_MAX)
_OVERLOADED = "`OVERLOADED`"
_CLOSED = "The connection is closed"
_LOGGED = "The connection is closed and its address logged"


def sections() -> str:
    """Returns the Markdown."""
    tables = {"Nodes": _nodes(), "Connections": _connections(), "The nghttp2 transport": _nghttp2()}
    return "".join(
        f"\n## {title}\n\n| Resource | Limit | When exceeded |\n|---|--:|---|\n"
        + "".join(f"| {' | '.join(row)} |\n" for row in rows)
        for title, rows in tables.items()
    )


def _size(count: int) -> str:
    return f"{count >> 20} MiB" if count % (1 << 20) == 0 else f"{count >> 10} KiB"


def _nodes() -> list[Row]:
    node = NodeSettings()
    return [
        ("Calls and streams in flight", f"{calls.CALLS_MAX:,}", _OVERLOADED),
        (
            f"Unread responses larger than {_size(calls.SMALL_RESPONSE_BYTES)}",
            _size(calls.UNREAD_BYTES_MAX),
            "`OVERLOADED`, also for further calls on the connection; `ANSWER_TOO_LARGE` (outcome unknown) "
            "for a write in flight",
        ),
        (
            "A write's [wait to be proposed](../operating/overload.md)",
            "Its deadline, or else `queue_timeout_ms`",
            _OVERLOADED,
        ),
        ("Pending commands", f"{node.waiting_commands_max:,}", _OVERLOADED),
        ("Their size, plus 1 KiB each", _size(node.waiting_bytes_max), _OVERLOADED),
        ("Uncommitted log, on the leader", _size(Settings().uncommitted_bytes_max), _OVERLOADED),
        (
            "Read snapshots: `StreamRange`, counts, `ExportUser`, `CheckState`",
            f"{views.VIEWS_MAX}",
            _OVERLOADED,
        ),
        ("Waiting `PullMessages` and `LeaseMessages` calls", f"{queue_waiters.WAITERS_MAX:,}", _OVERLOADED),
        ("Watched ranges", f"{NODE_WATCHES_MAX:,}", "`TOO_MANY_WATCHES`; `OVERLOADED` in `WatchSessions`"),
        ("Attached devices, on the leader", f"{delivery.NODE_ATTACHMENTS_MAX:,}", _OVERLOADED),
        ("Connections to the peer port", f"{channels.CONNECTIONS_MAX}", _CLOSED),
    ]


def _connections() -> list[Row]:
    return [
        (
            "Calls and streams",
            f"{transport.STREAMS_MAX:,}",
            "gRPC queues further calls; clients that ignore the limit get `REFUSED_STREAM`",
        ),
        ("Batches in flight per Pipeline", f"{outbox.BATCHES_MAX}", "Backpressure"),
        ("Unread responses per Pipeline", _size(outbox.UNSENT_BYTES_MAX), "No new batch starts"),
        (
            "Request size",
            _size(REQUEST_BYTES_MAX),
            "`INVALID_ARGUMENT`; beyond the gRPC message size, `RESOURCE_EXHAUSTED` without a reason",
        ),
        (
            "Header size per call",
            _size(transport.METADATA_BYTES_MAX),
            "`RESOURCE_EXHAUSTED`",
        ),
        ("Headers per call", f"{transport.HEADERS_MAX}", "`INVALID_ARGUMENT`"),
        (f"Not reading, with {_size(calls.IDLE_BYTES_MAX)} pending", f"{calls.STALL_TIMEOUT_S:g} s", _LOGGED),
        ("Unread stream page or event", f"{sending.READER_TIMEOUT_S:g} s", "`SLOW_READER`, `SLOW_CONSUMER`"),
        ("The same in `ReceiveMessages`", f"{delivery_stream.READER_TIMEOUT_MS // 1000} s", "The same"),
        ("Time without an HTTP/2 handshake", f"{_PORT.handshake_timeout_s:g} s", _CLOSED),
        ("Time without a call or stream", f"{_PORT.idle_timeout_s:g} s", _CLOSED),
        ("Silence", f"{_PORT.keepalive_interval_s:g} s", "The node sends a ping"),
        ("A client's response to a ping", f"{transport.CLIENT_KEEPALIVE_TIMEOUT_S:g} s", _CLOSED),
    ]


def _nghttp2() -> list[Row]:
    window = _size(_PORT.window_bytes)
    return [
        ("A peer's response to a ping", f"{_PORT.keepalive_timeout_s:g} s", _LOGGED),
        ("Window of a stream", f"{window} to {_size(transport.CONNECTION_WINDOW_BYTES)}", "Backpressure"),
        (
            "Growth of all windows of a port; a stream gets at most half of what the others leave free",
            _size(_PORT.window_growth_bytes_max),
            "Windows stop growing",
        ),
        (
            f"Requests over {window} being received, per connection",
            _size(_PORT.upload_bytes_max),
            "Further ones wait in order",
        ),
        (
            "Stream resets per connection",
            f"{floods.RESETS_BURST:,} at once, then {floods.RESETS_PER_S:,}/s and 1 per completed call",
            _LOGGED,
        ),
        (
            "PING, SETTINGS and other control frames per connection",
            f"{floods.CONTROL_BURST:,} at once, then {floods.CONTROL_PER_S}/s and "
            f"{floods.CONTROL_PER_USEFUL_FRAME} per data or header frame",
            _LOGGED,
        ),
        ("Unread control and header frames per connection", f"{floods.QUEUED_FRAMES_MAX:,}", _LOGGED),
        ("CONTINUATION frames per header block", f"{transport.CONTINUATIONS_MAX}", _CLOSED),
        (
            "Buffers of all connections of a port",
            _size(_PORT.held_bytes_max),
            "The connection with the largest buffers is closed and its address logged",
        ),
    ]
