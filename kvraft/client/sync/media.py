"""`client.media` for code without an event loop."""

from __future__ import annotations

from kvraft.client.media.files import MediaFiles
from kvraft.client.sync.blocking import Blocking, blocking
from kvraft.client.sync.iterating import blocking_stream


class SyncMediaFiles(Blocking[MediaFiles]):
    """`client.media`: the methods of `MediaFiles`, blocking."""

    __slots__ = ()

    upload = blocking(MediaFiles.upload)
    download = blocking(MediaFiles.download)
    read = blocking(MediaFiles.read)
    get = blocking(MediaFiles.get)
    list = blocking(MediaFiles.list)
    all = blocking_stream(MediaFiles.all)
    delete = blocking(MediaFiles.delete)
    adopt_store = blocking(MediaFiles.adopt_store)
