"""The JSON name of a field does not depend on the locale."""

from __future__ import annotations

import importlib
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto

ROOT = Path(__file__).parents[3]


def test_every_field_has_its_json_name_in_the_descriptor() -> None:
    """protobuf derives a missing one with C's `toupper`, which in Turkish does not map i to I."""
    names = {}
    for file in (ROOT / "kvraft").rglob("*_pb2.py"):
        module = importlib.import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
        for message in FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb).message_type:
            names |= {f"{message.name}.{field.name}": field.json_name for field in message.field}
    assert names["Message.message_id"] == "messageId"
    assert [field for field, name in names.items() if not name] == []
