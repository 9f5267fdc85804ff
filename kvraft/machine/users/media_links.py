"""Deletes the links (`media_rows`) to a file. They lie in the shards of the messages' destinations."""

from __future__ import annotations

from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import shards
from kvraft.machine.users import keys, outbox
from kvraft.machine.users.space import UserSpace


def unlink(space: UserSpace, file: bytes, link: bytes) -> None:
    """Deletes a link at once, or through the cross-shard outbox."""
    owner_id, shard = keys.owner_of_row(file), shards.of_row(link) or 0
    if outbox.is_local_shard(space, owner_id, shard):
        delete(space, link)
    else:
        outbox.post(space, owner_id, {shard: ()}, Effect(media_unlink=link))


def delete(space: UserSpace, link: bytes) -> None:
    """Deletes a link in this cell, if it exists."""
    if (file := space.get(link)) is not None:
        space.delete(link, file)
