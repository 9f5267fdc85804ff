"""Importing this closes a connection that asyncio accepts just before its server closes, as uvloop does.

asyncio would leak it (python/cpython#109564), and the ResourceWarning would fail an unrelated later test.
"""

from asyncio.selector_events import BaseSelectorEventLoop

_open = BaseSelectorEventLoop._accept_connection2


async def _open_unless_closed(loop, factory, connection, extra, tls, server, *rest, **options) -> None:
    if server.is_serving():
        await _open(loop, factory, connection, extra, tls, server, *rest, **options)
    else:
        connection.close()


BaseSelectorEventLoop._accept_connection2 = _open_unless_closed
