"""The one check of a request's size, counts and nesting. It precedes all other work on the request.

protobuf's parser has no allocation limit, and 4 MiB hold 2 million empty messages. Values are therefore
counted in the encoded request, up to the first that exceeds a limit. The limits are the options `max_items`
and `max_values` of `operation.proto`, and those of `limits`. A list without the option is bounded only by
the total. Every function raises RequestError.

The handler of a field with `checked_alone` must `check` each of its messages. One can then fail without the
others, and a batch of small puts is not read twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from kvraft.api.errors import RequestError
from kvraft.api.limits import MASK_PATHS_MAX, REQUEST_BYTES_MAX, REQUEST_DEPTH_MAX, REQUEST_VALUES_MAX
from kvraft.api.reasons import Reason
from kvraft.v1 import operation_pb2

MessageT = TypeVar("MessageT", bound=Message)

_VARINT, _FIXED64, _LENGTH, _FIXED32 = 0, 1, 2, 5
_BYTES_MAX, _DEPTH_MAX = REQUEST_BYTES_MAX, REQUEST_DEPTH_MAX
_SMALL_PART_BYTES = 256
"""A larger message that is checked alone is also read with its request."""
_BATCH_COMMANDS = "kvraft.v1.WriteBatch.commands"
"""An invalid command fails its whole batch, so its lists need not be left to the handler."""
_UINT64_MAX = (1 << 64) - 1
_CONTINUATION_BYTES = bytes(range(0x80, 0x100))
_FIXED_BYTES = {
    **dict.fromkeys((FieldDescriptor.TYPE_DOUBLE, FieldDescriptor.TYPE_FIXED64), 8),
    **dict.fromkeys((FieldDescriptor.TYPE_FLOAT, FieldDescriptor.TYPE_FIXED32), 4),
    FieldDescriptor.TYPE_SFIXED64: 8,
    FieldDescriptor.TYPE_SFIXED32: 4,
}
_NOT_PACKED = (FieldDescriptor.TYPE_MESSAGE, FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES)


def parser(kind: type[MessageT]) -> Callable[[bytes], MessageT]:
    """Returns the function that checks and parses requests of a type. It replaces `kind.FromString`."""
    return _parser_of(kind).parse


def check_encoded(descriptor: Any, data: bytes, values_max: int = 0) -> None:
    """Checks an encoded request without parsing it. `values_max` replaces the total of its type."""
    limits = _limits_of(descriptor)
    limits.check(data, values_max)


def check(message: Message) -> None:
    """Checks a message that was not parsed by `parser`: one from JSON, or a part that is checked alone."""
    limits = _limits_of(message.DESCRIPTOR)
    if limits.has_lists:
        limits.check(message.SerializeToString(), 0)


def items_max(field: Any) -> int:
    """Returns the limit of a repeated or map field, or 0 if it has none."""
    if field.full_name == "google.protobuf.FieldMask.paths":
        return MASK_PATHS_MAX
    return int(field.GetOptions().Extensions[operation_pb2.max_items])


def values_max_of(descriptor: Any) -> int:
    """Returns the limit on the fields and list entries of a request, at all levels."""
    return descriptor.GetOptions().Extensions[operation_pb2.max_values] or REQUEST_VALUES_MAX


def fields(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yields the number and value of each varint or length-delimited field at a message's top level."""
    scan, at = _Scan(data, REQUEST_VALUES_MAX), 0
    for _ in range(REQUEST_VALUES_MAX):
        if at == len(data):
            return
        at = scan.skip_field(at, len(data))
        number, value = scan.tag >> 3, data[scan.start : at]
        if scan.tag & 7 == _LENGTH:
            yield number, value
        elif scan.tag & 7 == _VARINT:
            yield number, sum([(byte & 0x7F) << 7 * index for index, byte in enumerate(value)]) & _UINT64_MAX
    if at < len(data):
        raise _refusal("", _too_many_values(REQUEST_VALUES_MAX))


def integer_field(data: bytes, number: int) -> int:
    """Returns an integer at the top level of a request that was refused, such as the tag of a batch."""
    for found, value in fields(data):
        if found == number and isinstance(value, int):
            return value
    return 0


class _Field:
    """A list, or a field that holds a message."""

    def __init__(self, field: Any, checks_lists: bool, known: dict[Any, list[_Field | None]]) -> None:
        self.name = field.name
        self.is_list = field.is_repeated
        self.items_max = items_max(field) if checks_lists else 0
        self.is_packable = field.type not in _NOT_PACKED
        self.fixed_bytes = _FIXED_BYTES.get(field.type, 0)
        self.is_checked_alone = field.GetOptions().Extensions[operation_pb2.checked_alone]
        self.nested = None
        if field.message_type is not None:
            fails_alone = self.is_checked_alone and field.full_name != _BATCH_COMMANDS
            self.nested = _fields_of(field.message_type, checks_lists and not fails_alone, known)


def _fields_of(
    message: Any, checks_lists: bool, known: dict[Any, list[_Field | None]]
) -> list[_Field | None]:
    """Returns the lists and message fields of a type, by number. `known` ends the recursion of types."""
    if (found := known.get((message, checks_lists))) is None:
        found = known[message, checks_lists] = []
        for field in message.fields:
            if field.is_repeated or field.message_type is not None:
                found.extend([None] * (field.number + 1 - len(found)))
                found[field.number] = _Field(field, checks_lists, known)
    return found


class _Limits:
    """The limits of one type of request."""

    def __init__(self, descriptor: Any) -> None:
        known: dict[Any, list[_Field | None]] = {}
        self._descriptor = descriptor
        self._fields = _fields_of(descriptor, True, known)
        self._values_max = values_max_of(descriptor)
        self.has_lists = any(field is not None and field.is_list for each in known.values() for field in each)

    def check(self, data: bytes, values_max: int) -> None:
        values_max = values_max or self._values_max
        if not self.has_lists and len(data) <= values_max:
            return  # every value takes at least one byte
        scan = _Scan(data, values_max)
        scan.message(self._fields, 0, len(data), 1, None)
        if scan.problem is not None:
            raise _refusal(".".join(reversed(scan.path)), scan.problem)
        if len(data) > _BYTES_MAX:
            problem = f"brings the request to {len(data):,} bytes; at most {_BYTES_MAX:,} are allowed"
            raise _refusal(".".join(_path_of_largest(self._descriptor, data)), problem)


_limits_of = cache(_Limits)


class _Parser:
    def __init__(self, kind: Any) -> None:
        self._limits = _limits_of(kind.DESCRIPTOR)
        self._parse = kind.FromString

    def parse(self, data: bytes) -> Any:
        self._limits.check(data, 0)
        try:
            return self._parse(data)
        except DecodeError:
            raise _undecodable(data) from None


_parser_of: Callable[[Any], _Parser] = cache(_Parser)


class _Scan:
    """One pass over an encoded request."""

    def __init__(self, data: bytes, values_max: int) -> None:
        self._data = data
        self._values_max = self._values_left = values_max
        self._enters_small_parts = len(data) > values_max
        """Whether the small messages that are checked alone could exceed the total."""
        self.tag = self.start = 0
        """The last field's tag, and the position of its value."""
        self.problem: str | None = None
        """The exceeded limit, which ends the pass."""
        self.path: Any = None
        """The field of `problem`, from the innermost name."""

    def message(
        self, known: list[_Field | None], at: int, end: int, depth: int, counts: dict[int, Any] | None
    ) -> dict[int, Any] | None:
        """Counts the values of a message. Returns `counts`: by field number, the length of each list and the
        counts of each singular message, because protobuf merges the occurrences of such a message."""
        while at < end:
            at = self.skip_field(at, end)
            number, is_delimited, count = self.tag >> 3, self.tag & 7 == _LENGTH, 1
            field = known[number] if number < len(known) else None
            if field is not None and field.is_packable and is_delimited:
                count = self._packed_entries(field, at)
            self._values_left -= count or 1
            if field is not None and field.items_max:
                counts = {} if counts is None else counts
                counts[number] = count = count + counts.get(number, 0)
                if count > field.items_max:
                    self._fail(f"has too many entries; at most {field.items_max:,} are allowed", field)
                    break
            if self._values_left < 0:
                self._fail(_too_many_values(self._values_max), field)
                break
            if field is None or field.nested is None or not is_delimited:
                continue
            if depth == _DEPTH_MAX:
                self._fail(f"is nested too deeply; at most {_DEPTH_MAX} levels are allowed", field)
                break
            if (
                field.is_checked_alone
                and at - self.start <= _SMALL_PART_BYTES
                and not self._enters_small_parts
            ):
                continue
            inner = None if counts is None or field.is_list else counts.get(number)
            inner = self.message(field.nested, self.start, at, depth + 1, inner)
            if self.problem is not None:
                self.path.append(f"{field.name}[{count - 1}]" if field.items_max else field.name)
                break
            if inner is not None and not field.is_list:
                counts = {} if counts is None else counts
                counts[number] = inner
        return counts

    def skip_field(self, at: int, end: int) -> int:
        """Returns the position after a field. A group is refused, because proto3 has none."""
        self.tag, self.start = self._data[at], at + 1
        if self.tag > 0x7F:
            self.tag = self._varint(at, end)
        at, wire_type = self.start, self.tag & 7
        if wire_type == _LENGTH:
            size = self._varint(at, end)
        elif wire_type == _VARINT:
            self._varint(at, end)
            size, self.start = self.start - at, at
        elif wire_type == _FIXED64:
            size = 8
        elif wire_type == _FIXED32:
            size = 4
        else:
            raise _undecodable(self._data)
        if size > end - self.start:
            raise _undecodable(self._data)
        return self.start + size

    def _varint(self, at: int, end: int) -> int:
        """Returns the lower 63 bits of a varint, and sets `start` to its end."""
        value = shift = 0
        while at < end and shift <= 63:
            byte = self._data[at]
            at += 1
            if shift < 63:
                value |= (byte & 0x7F) << shift
            if byte < 0x80:
                self.start = at
                return value
            shift += 7
        raise _undecodable(self._data)

    def _packed_entries(self, field: _Field, end: int) -> int:
        if field.fixed_bytes:
            return (end - self.start) // field.fixed_bytes
        return len(self._data[self.start : end].translate(None, _CONTINUATION_BYTES))

    def _fail(self, problem: str, field: _Field | None) -> None:
        self.problem, self.path = problem, [] if field is None else [field.name]


def _path_of_largest(descriptor: Any, data: bytes) -> list[str]:
    """Returns the path of the field that takes the most bytes. It ends at a list."""
    sizes: Counter[int] = Counter()
    values = {}
    for number, value in fields(data):
        if isinstance(value, bytes):
            sizes[number] += len(value)
            values[number] = value
    field = descriptor.fields_by_number.get(sizes.most_common(1)[0][0]) if sizes else None
    if field is None:
        return []
    if field.is_repeated or field.message_type is None:
        return [field.name]
    return [field.name, *_path_of_largest(field.message_type, values[field.number])]


def _too_many_values(values_max: int) -> str:
    return f"exceeds the limit of {values_max:,} fields and list entries per request; split the request"


def _refusal(field: str, problem: str) -> RequestError:
    return RequestError(Reason.INVALID_ARGUMENT, f"{field or 'the request'} {problem}", field=field or None)


def _undecodable(data: bytes) -> RequestError:
    return RequestError.of(Reason.INVALID_ARGUMENT, f"cannot decode {len(data):,} bytes as a request")
