"""Code that encodes protobuf by hand takes its field numbers from the descriptors."""

from __future__ import annotations

import re

from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import fields
from tools.codegen import ROOT, field_numbers


def test_field_constant_is_named_after_its_messages_and_field() -> None:
    assert fields.Effect_enqueue == Effect.ENQUEUE_FIELD_NUMBER
    assert fields.Effect_Enqueue_device_id == Effect.Enqueue.DEVICE_ID_FIELD_NUMBER


def test_the_c_constants_are_current() -> None:
    assert field_numbers.PATH.read_text() == field_numbers.declarations(), "run make protos"


def test_compiled_modules_use_the_c_constants() -> None:
    """Without the `cimport`, a module still works, but looks up each number at run time."""
    for source in field_numbers.uses():
        declarations = source.with_suffix(".pyx")
        if not declarations.exists():
            declarations = source.with_suffix(".pxd")
        if declarations.exists():
            assert re.search(r"from kvraft\.machine cimport .*\bfields\b", declarations.read_text()), source


def test_no_field_number_is_a_literal() -> None:
    methods = "integer|integers|zero|skip|skip_from|data|text|enter|header|timestamp|begin"
    literal = re.compile(rf"(?:\.(?:{methods})|\bfield_size)\(\d.*")
    sources = [source.read_text() for source in (ROOT / "kvraft").rglob("*.py")]
    assert [line for source in sources if "protowire" in source for line in literal.findall(source)] == []
