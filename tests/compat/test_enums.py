"""An enum value that is added later does not break the Python library of the last release."""

from __future__ import annotations

from collections.abc import Iterable

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto

from kvraft.api.operations import contract
from tests.compat.releases import Tree
from tests.compat.test_proto_builds import released_files

HANDLED: dict[str, str] = {}
"""Added values that the released library cannot decode, and why it does not receive them."""
OPEN = {
    "AlarmKind": "cluster_pb2.Alarm(kind=99)",
    "ContentType": "message_pb2.Message(content_type=99)",
    "AuditEntry.Action": "admin_pb2.AuditEntry(action=99)",
}
"""Enums that may grow, because the released library decodes an unknown value."""

DECODE = """
import kvraft.client
from kvraft.v1 import admin_pb2, cluster_pb2, message_pb2
message = {message}
print(getattr(kvraft.client, type(message).__name__).of(message))
"""


def _values(
    scopes: Iterable[FileDescriptorProto | DescriptorProto], prefix: str = ""
) -> set[tuple[str, str]]:
    """Returns the enum and the name of every value."""
    values: set[tuple[str, str]] = set()
    for scope in scopes:
        values |= {(prefix + enum.name, value.name) for enum in scope.enum_type for value in enum.value}
        for message in scope.nested_type if isinstance(scope, DescriptorProto) else scope.message_type:
            values |= _values([message], f"{prefix}{message.name}.")
    return values


def test_only_open_enums_have_grown() -> None:
    released = _values(released_files().values())
    current = _values(FileDescriptorProto.FromString(file.serialized_pb) for file in contract())
    closed = {enum for enum, _ in released} - set(OPEN)
    added = {value for enum, value in current - released if enum in closed}
    assert added - set(HANDLED) == set(), "released clients may crash on these: see OPEN and HANDLED"


def test_the_last_release_decodes_unknown_values_of_open_enums(last: Tree) -> None:
    printed = last.python("-c", "".join(DECODE.format(message=each) for each in OPEN.values()))
    decoded = printed.splitlines()
    assert len(decoded) == len(OPEN)
    assert all("'unknown'>" in each or "'opaque'>" in each for each in decoded), decoded
