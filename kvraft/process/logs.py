"""Structured logs on stderr: one line per event, as text or JSON, with the node and cluster.

Clients' keys and values are never logged, and tracebacks omit local variables. Repeated events are
rate-limited, and the next line that passes reports how many were suppressed.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
from collections.abc import Callable, Hashable
from typing import Literal, cast

import structlog
from structlog.processors import NAME_TO_LEVEL
from structlog.typing import EventDict, Processor, WrappedLogger

from kvraft.process import journal
from kvraft.process.log_output import LogOutput

LogLevel = Literal["debug", "info", "warning", "error"]
LogFormat = Literal["text", "json"]

LINES_PER_MINUTE = 10
"""The limit for each combination of a peer and `_DISTINGUISHING_FIELDS`."""
_DISTINGUISHING_FIELDS = ("event", "stream", "method", "kind", "member", "phase")
_KINDS_MAX = 1_000


class _Threshold:
    level = logging.INFO


def set_log_level(level: LogLevel) -> None:
    """Sets the minimum severity, for existing loggers too."""
    _Threshold.level = NAME_TO_LEVEL[level]


class LogRateLimiter:
    """A fixed-window rate limiter for each kind of line. Thread-safe."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._minute = 0
        self._counts: dict[Hashable, int] = {}
        self._not_logged: dict[Hashable, int] = {}

    def admit(self, kind: Hashable, *, lines_max: int = LINES_PER_MINUTE) -> int | None:
        """Returns None if this line must be suppressed, or else the number suppressed since the last of its
        kind."""
        with self._lock:
            minute = int(self._clock() // 60)
            if minute != self._minute or len(self._counts) > _KINDS_MAX:
                self._minute = minute
                self._counts.clear()
            count = self._counts[kind] = self._counts.get(kind, 0) + 1
            if count > lines_max:
                self._not_logged[kind] = self._not_logged.get(kind, 0) + 1
                return None
            return self._not_logged.pop(kind, 0)


_BROKEN_CALL = "calls ended before their responses were sent: the clients cancelled them or violated HTTP/2"


def _is_broken_call(record: logging.LogRecord) -> bool:
    """Returns whether gRPC, or one of its tasks, reports that a call could not continue."""
    error = record.exc_info[1] if record.exc_info else None
    return type(error).__name__ == "ExecuteBatchError" and record.name in {"grpc._cython.cygrpc", "asyncio"}


class _LibraryFilter(logging.Filter):
    """Rate-limits the records that libraries send to `logging`."""

    def __init__(self, limiter: LogRateLimiter) -> None:
        super().__init__()
        self._repetitions = limiter

    def filter(self, record: logging.LogRecord) -> bool:
        if _is_broken_call(record):
            # A client can cause any number of these, and the traceback has only gRPC's own frames.
            record.msg, record.args, record.exc_info = _BROKEN_CALL, (), None
            record.levelno, record.levelname = logging.WARNING, "WARNING"
            not_logged = self._repetitions.admit(_BROKEN_CALL, lines_max=1)
        else:
            not_logged = self._repetitions.admit((record.name, record.msg))
        if not_logged:
            record.msg = f"{record.msg} [{not_logged} similar messages suppressed]"
        return not_logged is not None


def configure_logs(
    *, level: LogLevel, log_format: LogFormat, node: int | None = None, cluster: str | None = None
) -> None:
    """Configures structlog, and gives the records of `logging` the same format."""
    set_log_level(level)
    limiter = LogRateLimiter()
    origin = {"node": node, "cluster": cluster} if node is not None else {}

    def limit(_: WrappedLogger, method: str, event: EventDict) -> EventDict:
        if NAME_TO_LEVEL[method] < _Threshold.level:
            raise structlog.DropEvent
        peer = event.get("peer")
        kind = (*map(event.get, _DISTINGUISHING_FIELDS), peer if isinstance(peer, int) else None)
        not_logged = limiter.admit(kind)
        if not_logged is None:
            raise structlog.DropEvent
        return {**event, "not_logged": not_logged} if not_logged else event

    def name_origin(_: WrappedLogger, __: str, event: EventDict) -> EventDict:
        return {**origin, **event}

    describe: list[Processor] = [
        name_origin,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
    ]
    render = _renderers(log_format)
    if isinstance(sys.stderr, LogOutput) and sys.stderr.is_journal:
        render.append(_add_priority)
    structlog.configure(
        processors=[limit, *describe, *render],
        wrapper_class=structlog.make_filtering_bound_logger("debug"),
        logger_factory=structlog.WriteLoggerFactory(sys.stderr),
    )
    libraries = logging.StreamHandler(sys.stderr)
    libraries.addFilter(_LibraryFilter(limiter))
    libraries.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=describe,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *render],
        )
    )
    logging.basicConfig(handlers=[libraries], level=logging.WARNING, force=True)
    logging.captureWarnings(True)
    logging.raiseExceptions = False
    if isinstance(sys.stderr, LogOutput):
        sys.stderr.lost_line = lambda count: _render([*describe, *render], count)


def _renderers(log_format: LogFormat) -> list[Processor]:
    if log_format == "json":
        return [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    # structlog's default would print the local variables of every frame, and keys with them.
    return [
        structlog.dev.ConsoleRenderer(
            colors=sys.stderr.isatty(), exception_formatter=structlog.dev.plain_traceback
        )
    ]


def _add_priority(_: WrappedLogger, method: str, rendered: object) -> str:
    return journal.with_priority(str(rendered), method)


def _render(processors: list[Processor], lines_lost: int) -> str:
    """Returns the notice of dropped lines, in the format of the other lines."""
    event: object = {
        "event": "log lines were lost: stderr was blocked or could not be written",
        "lines_lost": lines_lost,
    }
    for processor in processors:
        event = processor(None, "warning", cast(EventDict, event))
    return f"{event}\n"
