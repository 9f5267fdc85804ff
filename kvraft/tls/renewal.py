"""Certificates are renewed while they are in use: whoever serves looks at their files now and then."""

from __future__ import annotations

import asyncio
from typing import Protocol

import structlog

from kvraft.tls.files import TlsError

logger = structlog.get_logger(__name__)

LOOK_INTERVAL_S = 2.0
"""How often the files are looked at."""


class Renewable(Protocol):
    """What is made of files (`WatchedFiles`)."""

    def renew(self) -> bool: ...


def renew(link: str, credentials: Renewable) -> bool:
    """Takes what is new, and returns whether there was something. What cannot be used is logged."""
    try:
        is_new = credentials.renew()
    except TlsError as error:
        logger.error("certificate rejected; the previous one stays in use", link=link, error=str(error))
        return False
    if is_new:
        logger.info("new certificate loaded", link=link)
    return is_new


async def until_renewed(link: str, credentials: Renewable) -> None:
    """Waits until something new was taken."""
    while True:
        await asyncio.sleep(LOOK_INTERVAL_S)
        if renew(link, credentials):
            return
