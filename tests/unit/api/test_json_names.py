"""The JSON name of a field does not depend on the locale, although the descriptors equal protoc's."""

from __future__ import annotations

import importlib
import os
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PROGRAM = """
import locale
from kvraft.v1.message_pb2 import Message
print(Message.DESCRIPTOR.fields_by_name["message_id"].json_name, locale.setlocale(locale.LC_CTYPE))
"""


@pytest.mark.needs("localedef")
def test_json_names_are_right_in_a_turkish_locale(tmp_path: Path) -> None:
    name = "tr_TR.ISO-8859-9"
    subprocess.run(["localedef", "--inputfile=tr_TR", "--charmap=ISO-8859-9", tmp_path / name], check=True)
    variables = os.environ | {"LOCPATH": str(tmp_path), "LC_ALL": name}
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM], env=variables, text=True)
    assert printed.split() == ["messageId", name]


@pytest.mark.acceptance
def test_a_program_loads_its_own_stubs_beside_the_library(tmp_path: Path) -> None:
    protos = sorted((ROOT / "protos/kvraft/v1").glob("*.proto"))
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT / 'protos'}", f"--python_out={tmp_path}"]
    subprocess.run([*protoc, *protos], check=True)
    for proto in protos:
        library = importlib.import_module(f"kvraft.v1.{proto.stem}_pb2")
        own = runpy.run_path(str(tmp_path / f"kvraft/v1/{proto.stem}_pb2.py"))
        assert own["DESCRIPTOR"] is library.DESCRIPTOR
