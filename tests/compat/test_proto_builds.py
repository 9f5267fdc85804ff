"""A build that lists the proto files of the last release generates working code from the current files."""

from __future__ import annotations

import gzip
import json
import subprocess
import sys
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet

from kvraft.api.operations import contract
from tests.compat.releases import FROZEN, ROOT, Tree

MISSING_NAMES = """
import importlib, json, sys
for name, expected in json.load(sys.stdin).items():
    importlib.import_module(name + "_grpc")
    module = importlib.import_module(name)
    print(*(f"{name}.{each} " for each in expected if not hasattr(module, each)), sep="", end="")
"""


def released_files() -> dict[str, FileDescriptorProto]:
    """Returns the public proto files of the last release by name."""
    image = FileDescriptorSet.FromString(gzip.decompress((FROZEN / "protos.binpb.gz").read_bytes()))
    return {file.name: file for file in image.file if file.name.startswith("kvraft/v1/")}


def _required(name: str, files: dict[str, FileDescriptorProto]) -> set[str]:
    """Returns the files that `name` imports, directly or indirectly."""
    direct = set(files[name].dependency) & set(files)
    return direct.union(*(_required(each, files) for each in direct))


def test_the_file_list_of_the_last_release_generates_all_its_names(tmp_path: Path) -> None:
    files = released_files()
    outputs = [f"--python_out={tmp_path}", f"--grpc_python_out={tmp_path}"]
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", "-Iprotos", *outputs, *files], cwd=ROOT, check=True
    )
    (tmp_path / "kvraft" / "__init__.py").touch()  # hides the installed package
    names = {
        name.replace("/", ".").replace(".proto", "_pb2"): [
            *(each.name for each in (*file.message_type, *file.enum_type, *file.extension)),
            *(value.name for enum in file.enum_type for value in enum.value),
        ]
        for name, file in files.items()
    }
    assert Tree(tmp_path).python("-c", MISSING_NAMES, stdin=json.dumps(names)).split() == []


def test_no_file_of_the_last_release_requires_another_file_than_before() -> None:
    """A build may list only the services that it uses, with their imports."""
    released = released_files()
    current = {file.name: FileDescriptorProto.FromString(file.serialized_pb) for file in contract()}
    added = {name: _required(name, current) - _required(name, released) for name in released}
    assert {name: files for name, files in added.items() if files} == {}
