"""Polls certificate files, so that a server loads a renewal without a restart."""

from __future__ import annotations

import asyncio
from typing import Protocol

import structlog

from kvraft.tls.files import TlsError

logger = structlog.get_logger(__name__)

POLL_INTERVAL_S = 2.0
"""The interval between checks of the files."""


class Renewable(Protocol):
    """Credentials that are backed by `WatchedFiles`."""

    def renew(self) -> bool: ...


def renew(link: str, credentials: Renewable) -> bool:
    """Reloads the files, and returns whether new ones are in use. Logs a rejected renewal."""
    try:
        is_new = credentials.renew()
    except TlsError as error:
        logger.error("certificate rejected; the previous one stays in use", link=link, error=str(error))
        return False
    if is_new:
        logger.info("new certificate loaded", link=link)
    return is_new


async def until_renewed(link: str, credentials: Renewable) -> None:
    """Polls until a renewal has been loaded."""
    while True:
        await asyncio.sleep(POLL_INTERVAL_S)
        if renew(link, credentials):
            return
