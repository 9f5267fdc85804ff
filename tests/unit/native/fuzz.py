"""python -m tests.unit.native.fuzz DIRECTORY ROUNDS

Calls the native modules in a directory and their Python forms with the same random arguments, and fails if a
result or an exception differs.
"""

from __future__ import annotations

import importlib.util
import struct
import sys
import warnings
from dataclasses import astuple, make_dataclass
from pathlib import Path
from random import Random

from kvraft import compiled

compiled.disable()

from kvraft.api import binary, digest, protowire  # noqa: E402

NUMBERS = (0, 1, 127, 128, 255, 256, 65_535, 65_536, (1 << 32) - 1, 1 << 32, (1 << 63) - 1)
FIELDS = (0, 1, 2, 3, 15, 16, 2_047)
Row = make_dataclass("Row", ["flag", "one", "two", "four", "eight", "wide"])


def load(directory: Path, name: str):
    spec = importlib.util.spec_from_file_location(name, directory / f"{name}.so")
    sys.modules[name] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except (OverflowError, UnicodeError, struct.error) as error:
        return type(error)


def both(pair, name: str, *arguments):
    python, native = (outcome(getattr(each, name), *arguments) for each in pair)
    assert python == native, (name, arguments, python, native)
    return python


def data(random: Random) -> bytes:
    return random.randbytes(random.choice((0, 1, 2, 9, 127, 128, 600)))


def written(random: Random, modules) -> bytes:
    writers, starts = [each.Writer() for each in modules], []
    for _ in range(random.randrange(12)):
        number = random.choice(FIELDS[1:])
        name, argument = random.choice(
            (
                ("integer", random.choice((*NUMBERS, (1 << 64) - 1))),
                ("integers", random.choices(NUMBERS, k=random.randrange(4))),
                ("text", "é" * random.choice((0, 1, 100))),
                ("data", data(random)),
                ("timestamp", random.randrange(1 << 47)),
            )
        )
        for each in writers:
            getattr(each, name)(number, argument)
        if random.random() < 0.3:
            starts.append(both(writers, "begin", number))
        while starts and random.random() < 0.5:
            start = starts.pop()
            for each in writers:
                each.end(start)
    return both(writers, "take")


def fuzz_wire(random: Random, modules) -> None:
    encoded = bytearray(written(random, modules))
    for _ in range(random.randrange(3)):
        at = random.randrange(len(encoded) + 1)
        encoded[at : at + random.choice((0, 1, 1_000))] = random.choice((b"", b"\0", b"\x09", b"\xff" * 10))
    readers, outers = [each.Reader(bytes(encoded)) for each in modules], []
    for _ in range(60):
        name = random.choice(("integer", "integers", "zero", "skip", "data", "text", "enter", "enter"))
        if random.random() < 0.02:
            name = "skip_from"
        next_field = int.from_bytes(encoded[readers[0].at : readers[0].at + 1]) >> 3
        result = both(readers, name, max(1, random.choice((next_field, random.choice(FIELDS)))))
        if name == "enter" and result:
            outers.append(result)
        elif outers and random.random() < 0.2:
            both(readers, "leave", outers.pop())
        assert len({(each.at, each.end) for each in readers}) == 1, (name, encoded)


def fuzz_keys(random: Random, modules) -> None:
    parts = [data(random) for _ in range(4)]
    both(modules, "joined", *parts[: random.randrange(2, 5)])
    both(modules, "named", *parts[:2], random.choice(("", "a", "é😀", "\ud800")), parts[3])
    number, width = random.choice((*NUMBERS, -1, (1 << 64) - 1, 1 << 64)), random.randrange(1, 9)
    both(modules, "numbered", *parts[:2], number, width, parts[3])
    both(
        modules, "number_at", parts[0], random.choice((-1, 0, 1, len(parts[0]) - width, len(parts[0]))), width
    )
    keys = sorted(
        bytes(random.choices(b"\0a\xff", k=random.randrange(4))) for _ in range(random.randrange(9))
    )
    both(modules, "position", keys, bytes(random.choices(b"\0a\xff", k=random.randrange(4))))


def fuzz_rows(random: Random, modules, types) -> None:
    form, trims = random.choice("<>") + "?BHI2Q", random.random() < 0.5
    layouts = [each.Layout(row, form, trims) for each, row in zip(modules, types, strict=True)]
    values = [
        random.random() < 0.5,
        *random.choices((-1, *NUMBERS, *[0, 1] * 9), k=4),
        random.choice((0, 1 << 63)),
    ]
    python, native = (outcome(each.encode, row(*values)) for each, row in zip(layouts, types, strict=True))
    assert python == native, (form, values)
    encoded = bytes(random.choices((0, 1, 127), k=random.randrange(30)))
    python, native = (outcome(lambda layout: astuple(layout.decode(encoded)), each) for each in layouts)
    assert python == native, (form, encoded)


def check_fallback(native, samples) -> None:
    """A row whose field is not found, or is found in the wrong place, is still converted correctly."""
    interpreted = make_dataclass("Interpreted", ["number", "last"])
    for row_type in (samples.Boxed, samples.Narrow, samples.Decoy, interpreted):
        with warnings.catch_warnings(record=True, action="always") as warned:
            layout = native.Layout(row_type, ">IB")
        assert [each.category for each in warned] == [RuntimeWarning], row_type
        assert layout.encode(row_type(258, 3)) == b"\0\0\1\2\3", row_type
        assert astuple(layout.decode(b"\0\0\1\2\3")) == (258, 3), row_type


def fuzz_digests(random: Random, modules) -> None:
    key, value, previous = data(random), data(random), random.choice((None, data(random)))
    both(modules, "row_hash", key, value)
    both(modules, "row_checksum", key, value)
    both(modules, "after_change", random.getrandbits(64), key, random.choice((None, value)), previous)


def main(directory: Path, rounds: int) -> None:
    warnings.simplefilter("error", RuntimeWarning)  # a fallback would be compared with itself
    random = Random(1)
    binaries, digests, wires = (
        (each, load(directory, each.__name__)) for each in (binary, digest, protowire)
    )
    samples = load(directory, "sample_row")
    check_fallback(binaries[1], samples)
    types = Row, samples.Row
    for _ in range(rounds):
        fuzz_wire(random, wires)
        fuzz_keys(random, binaries)
        fuzz_rows(random, binaries, types)
        fuzz_digests(random, digests)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
