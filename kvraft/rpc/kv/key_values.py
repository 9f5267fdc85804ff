"""Encodes `KeyValue` messages, for all responses that contain keys."""

from __future__ import annotations

from kvraft.api.protowire import Writer
from kvraft.machine import fields, records
from kvraft.machine.records import KvRecord
from kvraft.v1 import kv_pb2


def _write_fields(writer: Writer, key: bytes, row: bytes, has_value: bool) -> None:
    writer.data(fields.KeyValue_key, key)
    if has_value and len(row) > (value_at := records.value_at(row)):
        writer.data(fields.KeyValue_value, row[value_at:])
    writer.integer(fields.KeyValue_create_revision, records.create_revision(row))
    writer.integer(fields.KeyValue_mod_revision, records.mod_revision(row))
    writer.integer(fields.KeyValue_version, records.version(row))
    writer.integer(fields.KeyValue_lease_id, records.attached_lease(row))
    if records.has_deadline(row):
        writer.timestamp(fields.KeyValue_expire_time, records.deadline(row))


def write_row(writer: Writer, number: int, key: bytes, row: bytes, has_value: bool = True) -> None:
    """Writes a key and its stored row as the field `number`."""
    start = writer.begin(number)
    _write_fields(writer, key, row, has_value)
    writer.end(start)


def encode_page(head: bytes, rows: list[tuple[bytes, bytes]], has_values: bool) -> bytes:
    """Returns a RangeResponse or StreamRangeResponse, given its other fields and the stored rows."""
    writer = Writer()
    writer.fields(head)
    for row_key, row in rows:
        write_row(writer, fields.RangeResponse_kvs, row_key[1:], row, has_values)
    return writer.take()


def encode_event(revision: int, change: tuple[bytes, bytes | None, bytes | None], previous: bool) -> bytes:
    """Implements `watch_responses.Encode` for the change of a key."""
    row_key, row, before = change
    writer, key = Writer(), row_key[1:]
    event = writer.begin(fields.WatchResponse_events)
    writer.integer(fields.Event_kind, kv_pb2.EVENT_KIND_DELETE if row is None else kv_pb2.EVENT_KIND_PUT)
    write_row(writer, fields.Event_kv, key, row or records.encode_header(0, revision, 0, 0, 0))
    if previous and before is not None:
        write_row(writer, fields.Event_previous, key, before)
    writer.end(event)
    return writer.take()


def encode_watch_head(header: bytes, watch_id: int, is_fragment: bool) -> bytes:
    """Returns the fields of a WatchResponse that precede its events, given the field `header`."""
    writer = Writer()
    writer.fields(header)
    writer.integer(fields.WatchResponse_watch_id, watch_id)
    writer.integer(fields.WatchResponse_fragment, is_fragment)
    return writer.take()


def key_value(key: bytes, record: KvRecord) -> kv_pb2.KeyValue:
    """Returns a decoded row as an API message."""
    writer = Writer()
    value, created, modified, version, lease_id, expire_ms = record
    header = records.encode_header(created, modified, version, lease_id, expire_ms)
    _write_fields(writer, key, header + value, True)
    return kv_pb2.KeyValue.FromString(writer.take())
