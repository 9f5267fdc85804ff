"""The options of `kvraft restore`, apart from the source."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kvraft.v1.cell_pb2 import Cell


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """`kvraft.restore.commands` describes each."""

    erasures: Sequence[Path] = ()
    accept_resurrection: bool = False
    accept_inconsistency: bool = False
    rejoin: bool = False
    taken: Collection[int] = ()
    delete_push_tokens: bool = False
    skip_later: Collection[str] = ()
    history_ids: Collection[int] = ()
    new_deployment: str = ""
    is_dry_run: bool = False
    new_tokens: Mapping[str, bytes] = field(default_factory=dict)
    """By principal, the digests of the tokens that replace the revoked ones."""
    new_principals: Mapping[str, str] = field(default_factory=dict)
    """With the built-in role of each. They are created unless they exist."""
    new_cells: Sequence[Cell] = ()
    """The members of each cell of a new deployment."""
