"""Imports h2corn with the two adjustments for which it has no option. Import it only through this module."""

import os
from contextlib import suppress

# h2corn's allocator reads this when it is loaded. With any delay, memory that is freed in a burst
# stays resident, and an autoscaler never removes a gateway.
os.environ.setdefault("MIMALLOC_PURGE_DELAY", "0")

from h2corn import Config, Server

__all__ = ["Config", "Server"]

# The banner would show the private socket as the address. `_lib` is private, so this is best effort.
with suppress(ImportError):
    from h2corn import _lib

    _lib.emit_banner = lambda *_: None
