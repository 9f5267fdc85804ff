"""The token that authenticates each call of a client."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path

from kvraft.api import text_files
from kvraft.api.authorization import header_of

Headers = tuple[tuple[str, str], ...]

_RELOAD_S = 2.0
"""How often the file is reread although it looks unchanged: modification times can be coarse."""


class BearerToken:
    """A token, or a token file. The file is reloaded, so that a new token needs no restart."""

    __slots__ = ("_file", "_headers", "_next_reload_s", "_version")

    def __init__(self, token: str | Path) -> None:
        """Raises ValueError."""
        self._file = token if isinstance(token, Path) else None
        self._next_reload_s = 0.0
        self._version = (0, 0, 0)
        self._headers: Headers = () if isinstance(token, Path) else _headers_of(token)
        if self._file is not None:
            self._headers = _read(self._file)

    @property
    def headers(self) -> Headers:
        """The current call metadata. An unreadable file is ignored: it may be half written."""
        if self._file is not None:
            with contextlib.suppress(OSError, ValueError):
                # On every call: the previous token may expire right after it is replaced.
                stat, now_s = self._file.stat(), time.monotonic()
                version = (stat.st_ino, stat.st_mtime_ns, stat.st_size)
                if version != self._version or now_s >= self._next_reload_s:
                    self._version, self._next_reload_s = version, now_s + _RELOAD_S
                    self._headers = _read(self._file)
        return self._headers


def _read(file: Path) -> Headers:
    try:
        return _headers_of(text_files.read_settings(file).strip())
    except OSError as error:
        raise ValueError(f"{file}: cannot read the token: {error.strerror}") from None
    except ValueError as error:
        raise ValueError(f"{file}: {error}; the file must hold one token and nothing else") from None


def _headers_of(token: str) -> Headers:
    if not token or not token.isascii() or not token.isprintable() or " " in token:
        raise ValueError("the token is empty or contains invalid characters")
    return (("authorization", header_of(token)),)
