"""Finds the live bytes of an LMDB file, independently of the product's parser, and flips bits in them."""

from __future__ import annotations

import random
import struct
from collections import defaultdict
from pathlib import Path

PAGE_BYTES = 4096


def live_bytes(raw: bytes, *, tables: tuple[bytes, ...] | None = None) -> dict[str, list[range]]:
    """Returns the offsets of each kind of content. `tables` omits the others, and LMDB's own."""
    found = defaultdict[str, list[range]](list)

    def visit(number: int, *, is_noted: bool) -> None:
        def note(kind: str, start: int, size: int) -> None:
            if is_noted and size:
                found[kind].append(range(start, start + size))

        base = number * PAGE_BYTES
        flags, lower = struct.unpack_from("<HH", raw, base + 10)
        kind = "branch" if flags & 1 else "leaf"
        note(f"{kind} header", base, 16)
        note(f"{kind} row count", base + 12, 1)
        note(f"{kind} offsets", base + 16, lower - 16)
        for position, (offset,) in enumerate(struct.iter_unpack("<H", raw[base + 16 : base + lower])):
            size, node_flags, key_bytes = struct.unpack_from("<IHH", raw, base + offset)
            key = base + offset + 8
            note(f"{kind} node header", base + offset, 8)
            note(f"{kind} key", key, key_bytes if position or kind == "leaf" else 0)
            if kind == "branch":
                visit(size, is_noted=is_noted)
            elif node_flags & 1:
                first = struct.unpack_from("<Q", raw, key + key_bytes)[0] * PAGE_BYTES
                note("overflow pointer", key + key_bytes, 8)
                note("overflow header", first, 16)
                note("overflow value", first + 16, size)
            else:
                note("table record" if node_flags & 2 else "value", key + key_bytes, size)
            if kind == "leaf" and node_flags & 2 and (tables is None or raw[key : key + key_bytes] in tables):
                visit_tree(key + key_bytes, is_noted=True)

    def visit_tree(record: int, *, is_noted: bool) -> None:
        if (root := struct.unpack_from("<q", raw, record + 40)[0]) >= 0:
            visit(root, is_noted=is_noted)

    meta = max(0, PAGE_BYTES, key=lambda base: struct.unpack_from("<Q", raw, base + 144))
    for record in (meta + 40, meta + 88):
        visit_tree(record, is_noted=tables is None)
    return found


def flip(file: Path, offset: int, bit: int = 4) -> None:
    """Changes the file in place, so that a process that has mapped it sees the damage."""
    with file.open("r+b") as opened:
        opened.seek(offset)
        (byte,) = opened.read(1)
        opened.seek(offset)
        opened.write(bytes((byte ^ 1 << bit,)))


def random_place(places: dict[str, list[range]], chance: random.Random) -> tuple[str, int, int]:
    """Returns a kind of content, an offset and a bit. All kinds are equally likely."""
    kind = chance.choice(sorted(places))
    return kind, chance.choice(chance.choice(places[kind])), chance.randrange(8)


def key_offset(file: Path, part: bytes) -> int:
    """Returns the offset of the first live key of a row that contains these bytes."""
    raw = file.read_bytes()
    keys = live_bytes(raw, tables=(b"rows",))["leaf key"]
    return next(each.start for each in keys if part in raw[each.start : each.stop])


def hide_last_row(file: Path, part: bytes) -> None:
    """Flips one bit in the row count of the leaf with such a key, which hides at least its last row."""
    count = key_offset(file, part) // PAGE_BYTES * PAGE_BYTES + 12
    byte = file.read_bytes()[count]
    flip(file, count + (not byte), next(bit for bit in range(8) if (byte or 1) >> bit & 1))
