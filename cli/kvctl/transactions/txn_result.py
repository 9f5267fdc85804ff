"""A transaction's result, as JSON and as the rows of a table."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from operator import itemgetter
from typing import Any

from kvctl.arguments.encoding import to_cell
from kvctl.printing.output import Columns
from kvraft.client import (
    Delete,
    DeleteRange,
    DeleteRangeResult,
    DeleteResult,
    Get,
    GetResult,
    KeyRange,
    KeyValue,
    Put,
    PutResult,
    Range,
    RangeResult,
    Txn,
    TxnOperation,
    TxnOperationResult,
    TxnResult,
)

_Row = list[str]

COLUMNS: Columns[_Row] = {
    "#": itemgetter(0),
    "REQUEST": itemgetter(1),
    "KEY": itemgetter(2),
    "RESULT": itemgetter(3),
}
"""Of the table that `answer_rows` fills."""


def answer_object(asked: Txn, result: TxnResult) -> dict[str, Any]:
    """Returns a transaction's result without its header. Each response has the name of its request."""
    results = [_object(operation, each) for operation, each in _done(asked, result)]
    return {"succeeded": result.succeeded, "results": results}


def answer_rows(asked: Txn, result: TxnResult, *, hexadecimal: bool, within: str = "") -> Iterator[_Row]:
    """Number, request, key and answer; those of a nested transaction are numbered 2.1, 2.2 and so on."""
    for number, (operation, each) in enumerate(_done(asked, result), 1):
        place = f"{within}{number}"
        if isinstance(operation, Txn):
            assert isinstance(each, TxnResult)
            yield [place, "txn", "", "succeeded" if each.succeeded else "the comparisons did not hold"]
            yield from answer_rows(operation, each, hexadecimal=hexadecimal, within=f"{place}.")
        else:
            for row in _rows(operation, each, hexadecimal=hexadecimal):
                yield [place, *row]


def _done(asked: Txn, result: TxnResult) -> Iterator[tuple[TxnOperation, TxnOperationResult]]:
    return zip(asked.success if result.succeeded else asked.failure, result.results, strict=True)


def _object(operation: TxnOperation, result: TxnOperationResult) -> dict[str, Any]:
    match operation, result:
        case Put(), PutResult(previous=previous):
            return {"put": {"previous": previous}}
        case Delete(), DeleteResult(deleted=deleted, previous=previous):
            return {"delete": {"deleted": int(deleted), "previous": previous}}
        case DeleteRange(), DeleteRangeResult(deleted=count, more=more):
            return {"delete_range": {"deleted": count, "more": more}}
        case Get(), GetResult(kv=found):
            return {"get": {"kv": found}}
        case Range(keys_only=keys_only), RangeResult(kvs=kvs, count=count):
            return {"range": {"kvs": [_key(each) for each in kvs] if keys_only else kvs, "count": count}}
        case Txn(), TxnResult():
            return {"txn": answer_object(operation, result)}
        case _:
            raise AssertionError(f"{operation} returned an unexpected result: {result}")


def _key(kv: KeyValue) -> dict[str, Any]:
    return {name: value for name, value in asdict(kv).items() if name != "value"}


def _rows(operation: TxnOperation, result: TxnOperationResult, *, hexadecimal: bool) -> Iterator[_Row]:
    def shown(data: bytes) -> str:
        return to_cell(data, hexadecimal=hexadecimal)

    def before(previous: KeyValue | None) -> str:
        return f", previous {shown(previous.value)}" if previous else ""

    def span(keys: KeyRange) -> str:
        return f"{shown(keys.start)} .. {shown(keys.end)}".strip()

    match operation, result:
        case Put(key=key), PutResult(previous=previous):
            yield ["put", shown(key), f"stored{before(previous)}"]
        case Delete(key=key), DeleteResult(deleted=deleted, previous=previous):
            yield ["del", shown(key), f"deleted{before(previous)}" if deleted else "does not exist"]
        case DeleteRange(keys=keys), DeleteRangeResult(deleted=count, more=is_more):
            yield ["del", span(keys), f"{count:,} deleted{', there are more' if is_more else ''}"]
        case Get(key=key), GetResult(kv=found):
            yield ["get", shown(key), shown(found.value) if found else "does not exist"]
        case Range(keys=keys, count_only=True), RangeResult(count=count):
            yield ["count", span(keys), f"{count:,} keys"]
        case Range(keys=keys), RangeResult(kvs=kvs, count=count):
            more = ", there are more" if count > len(kvs) else ""
            yield ["get", span(keys), f"{len(kvs):,} keys{more}"]
            for each in kvs:
                yield ["", shown(each.key), shown(each.value)]
        case _:
            raise AssertionError(f"{operation} returned an unexpected result: {result}")
