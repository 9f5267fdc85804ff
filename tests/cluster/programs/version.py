"""Runs kvraft as if it were of another version: `python version.py LEVEL serve ...`.

Version N supports the feature levels 1 to N. Version 1 lacks CompareAndSet, which level 2 introduces. All of
them are this tree with patches; `tests/compat` upgrades from the real releases.
"""

from __future__ import annotations

import sys
from typing import NoReturn
from unittest import mock

import tests.support.interpreted  # noqa: F401

# isort: split
from kvraft.api import operations
from kvraft.machine import features, kv
from kvraft.machine.errors import UnknownCommandError
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Build
from kvraft.v1 import operation_pb2

BROUGHT_BY_2 = "CompareAndSet"

_operation = operations._operation


def _with_level(name: str, row: operation_pb2.Operation, **others: bool) -> operations.Operation:
    if name == BROUGHT_BY_2:
        row = operation_pb2.Operation.FromString(row.SerializeToString())
        row.since = 2
    return _operation(name, row, **others)


def _unknown(*_: object) -> NoReturn:
    raise UnknownCommandError(f"a command is of kind {BROUGHT_BY_2}, which this node does not know")


if __name__ == "__main__":
    level = int(sys.argv.pop(1))
    levels.OWN = Build(f"0.{level}.0", 1, level)
    features.SERVED = 1  # like the releases that it stands for
    is_old = level == 1
    with (
        mock.patch.object(kv, "compare_and_set", _unknown)
        if is_old
        else mock.patch.object(operations, "_operation", _with_level)
    ):
        from kvraft.__main__ import main

        main()
