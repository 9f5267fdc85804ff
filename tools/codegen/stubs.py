"""python -m tools.codegen.stubs DIRECTORY PROTO...    generates the Python code of .proto files

protoc's output refuses any protobuf or grpcio that is older than the generator, and the generator of
kvraft-client's oldest dependencies cannot be installed beside kvraft. Both generate the same code apart from
that check, so it is removed. The distributions' dependencies state the supported versions, and
`make test-client` tests the oldest.

The modules load their descriptors through `kvraft.descriptors`.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

EDITS = (
    ("*_pb2.py", r"from google.protobuf import runtime_version .*?\n", ""),
    ("*_pb2.py", r"_runtime_version.ValidateProtobufRuntimeVersion\(.*?\)\n", ""),
    ("*_pb2_grpc.py", r"\nGRPC_GENERATED_VERSION = .*?\n    \)\n", ""),
    (
        "*_pb2.py",
        r"google.protobuf import descriptor_pool as \w+",
        "kvraft import descriptors as _descriptors",
    ),
    ("*_pb2.py", r"_descriptor_pool.Default\(\).AddSerializedFile", "_descriptors.add_file"),
)
"""The files, a pattern that occurs once in each, and its replacement."""


def main(directory: str, *protos: str) -> None:
    """Writes the code to an empty directory."""
    outputs = [f"--{kind}_out={directory}" for kind in ("python", "pyi", "grpc_python")]
    if status := subprocess.call([sys.executable, "-m", "grpc_tools.protoc", "-Iprotos", *outputs, *protos]):
        sys.exit(status)
    for files, pattern, replacement in EDITS:
        for file in Path(directory).rglob(files):
            code, count = re.subn(pattern, replacement, file.read_text("utf-8"), flags=re.DOTALL)
            if count != 1:
                sys.exit(f"{file.name}: the generated code has changed; update {__file__}")
            file.write_text(code, "utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
