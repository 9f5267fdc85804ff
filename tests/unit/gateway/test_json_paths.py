"""The gateway's JSON code agrees with protobuf's own on random messages of every type of the API."""

from __future__ import annotations

import json
import math
import random
from collections.abc import Iterator
from typing import Any

import pytest
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor

from kvraft.api.operations import contract
from kvraft.client.errors import InvalidArgument
from kvraft.gateway import reading
from kvraft.gateway.transcoding import json_of

SCALARS: dict[int, list[Any]] = {
    FieldDescriptor.CPPTYPE_INT32: [0, -(2**31), 7],
    FieldDescriptor.CPPTYPE_UINT32: [0, 2**32 - 1, 7],
    FieldDescriptor.CPPTYPE_INT64: [0, -(2**63), 7],
    FieldDescriptor.CPPTYPE_UINT64: [0, 2**64 - 1, 7],
    FieldDescriptor.CPPTYPE_DOUBLE: [0.0, 1.0, 0.1, 1e300, math.inf, -math.inf, math.nan],
    FieldDescriptor.CPPTYPE_BOOL: [False, True],
    FieldDescriptor.CPPTYPE_STRING: ["", "alice", '"%s\\\n\0\x7f', "ключ\u2028😀"],
}
NANOS = [0, 1, 1_000, 7_000_000, 120_000_000, 999_999_999]
ODD_VALUES: list[object] = [
    *(None, True, 0, 1, -1, 1.0, 1.5, 2**64, [], [None], [1], ["a"], [[]], [{}], {}, {"a": "b"}),
    *("", "1", "007", "-1", " 1", "1_0", "1e3", "٣", "true", "\ud800", "3s", "CONSISTENCY_STALE"),
    *("QQ", "QQ=", "QQ==", "QR==", "QQ===", "QUJD=", "QUJD====", "-_-_", "QQ==QQ==", "QUJD\n", "="),
]


def random_messages(*, requests: bool) -> Iterator[Any]:
    rng = random.Random(1)
    for file in contract():
        for service in file.services_by_name.values():
            for method in service.methods:
                kind = message_factory.GetMessageClass(method.input_type if requests else method.output_type)
                for _ in range(12):
                    yield populate(kind(), rng, 0)


def populate(message: Any, rng: random.Random, depth: int) -> Any:
    kind: Descriptor = message.DESCRIPTOR
    if kind.name in ("Timestamp", "Duration"):
        message.seconds, message.nanos = rng.choice([0, 1_798_000_000]), rng.choice(NANOS)
        return message
    if kind.name == "FieldMask":
        message.paths.append("display_name")
        return message
    for field in kind.fields:
        if rng.random() < 0.4 or (field.message_type and depth > 3):
            continue
        value = getattr(message, field.name)
        if field.message_type is None:
            if field.is_repeated:
                value.extend(scalar(field, rng) for _ in range(2))
            else:
                setattr(message, field.name, scalar(field, rng))
        elif field.message_type.GetOptions().map_entry:
            value['"%d'] = scalar(field.message_type.fields_by_name["value"], rng)
        elif field.is_repeated:
            for _ in range(2):
                populate(value.add(), rng, depth + 1)
        else:
            populate(value, rng, depth + 1).SetInParent()
    return message


def scalar(field: FieldDescriptor, rng: random.Random) -> Any:
    if field.enum_type is not None:
        return rng.choice([*field.enum_type.values_by_number, 99])
    if field.type == FieldDescriptor.TYPE_BYTES:
        return rng.randbytes(rng.randrange(8))
    return rng.choice(SCALARS[field.cpp_type])


@pytest.mark.parametrize("requests", [False, True])
def test_messages_are_written_as_protobuf_writes_them(requests: bool) -> None:
    for message in random_messages(requests=requests):
        expected = json_format.MessageToDict(message, always_print_fields_with_no_presence=True)
        assert json_of(message) == json.dumps(expected, separators=(",", ":"), ensure_ascii=False).encode()


@pytest.mark.filterwarnings("ignore:Bool value")
def test_the_fast_path_changes_no_result_and_no_error(monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(2)
    cases: list[tuple[Any, str]] = []
    for message in random_messages(requests=True):
        found = json_format.MessageToDict(message, preserving_proto_field_name=rng.random() < 0.5)
        cases.append((type(message), json.dumps(found)))
        for name in reading.fields_of(message.DESCRIPTOR):
            cases.append((type(message), json.dumps({**found, name: rng.choice(ODD_VALUES)})))

    def outcomes() -> Iterator[object]:
        for kind, text in cases:
            try:
                yield reading.read(text, kind()).SerializeToString(deterministic=True)
            except InvalidArgument as error:
                yield str(error)

    fast = list(outcomes())
    monkeypatch.setattr(reading, "_try_copy", lambda *_: False)
    for case, actual, expected in zip(cases, fast, outcomes(), strict=True):
        assert actual == expected, case
