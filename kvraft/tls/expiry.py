"""Warnings and metrics about the certificates of a process that has no alarms, such as a gateway."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING

from kvraft.api import text_files
from kvraft.metrics.table import Kind, Labelled, Metric, SeenT
from kvraft.tls.files import TlsFiles

if TYPE_CHECKING:
    from kvraft.tls.validation import Chain

Links = Mapping[str, TlsFiles | None]
"""The TLS files of each kind of connection, by the value of the metric label `link`."""
_REMINDER_INTERVAL_S = 3_600


def warnings_for(files: TlsFiles | None) -> Iterator[str]:
    """Describes the certificate and its issuers if they expire soon, or have expired."""
    if files is not None and (chain := _chain(files)):
        from kvraft.tls.validation import expiry_warnings

        yield from (f"{files.cert_file}: {warning}" for warning in expiry_warnings(chain))


def log_warnings(links: Links) -> None:
    """Logs the expiry warnings now, and every hour until the process exits."""
    import structlog

    def run() -> None:
        while True:
            # One line, because the log drops repetitions of an event.
            if detail := "; ".join(warning for files in links.values() for warning in warnings_for(files)):
                structlog.get_logger(__name__).warning("certificate needs renewal", detail=detail)
            time.sleep(_REMINDER_INTERVAL_S)

    if any(files and _chain(files) for files in links.values()):
        threading.Thread(target=run, name="certificates", daemon=True).start()


def metrics(prefix: str, links_of: Callable[[SeenT], Links]) -> list[Metric[SeenT]]:
    """Returns the rows for a table of metrics."""

    def gauge(name: str, meaning: str, value: Callable[[TlsFiles, Chain], float]) -> Metric[SeenT]:
        def read(seen: SeenT) -> Labelled:
            links = links_of(seen).items()
            return {
                (link,): value(files, chain) for link, files in links if files and (chain := _chain(files))
            }

        return Metric(Kind.GAUGE, f"{prefix}_certificate_{name}", meaning, read, ("link",))

    return [
        gauge(
            "end_timestamp_seconds",
            "Earliest expiry in the link's certificate chain, in Unix time.",
            lambda _, chain: min(certificate.not_valid_after_utc for certificate in chain).timestamp(),
        ),
        gauge(
            "expiring",
            "1 if a certificate of that chain expires soon, or has expired.",
            lambda files, _: int(any(warnings_for(files))),
        ),
    ]


def _chain(files: TlsFiles) -> Chain:
    if files.cert_file is not None:
        from kvraft.tls.validation import chain_of

        with contextlib.suppress(OSError, ValueError):  # loading the files reports it
            authorities = None if files.ca_file is None else text_files.read_pem(files.ca_file)
            return chain_of(text_files.read_pem(files.cert_file), authorities)
    return ()
