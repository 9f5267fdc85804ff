"""python -m tools.codegen.stubs DIRECTORY PROTO...    generates the Python code of .proto files

protoc's output refuses any protobuf or grpcio that is older than the generator, and the generator of
kvraft-client's oldest dependencies cannot be installed beside kvraft. Both generate the same code apart from
that check, so it is removed. The distributions' dependencies state the supported versions, and
`make test-client` tests the oldest.

The descriptors also get each field's JSON name. Otherwise protobuf derives it at run time, with the C
library's `toupper`, and in a Turkish locale `message_id` does not become `messageId`.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
from pathlib import Path

VERSION_CHECKS = (
    ("*_pb2.py", r"from google.protobuf import runtime_version .*?\n"),
    ("*_pb2.py", r"_runtime_version.ValidateProtobufRuntimeVersion\(.*?\)\n"),
    ("*_pb2_grpc.py", r"\nGRPC_GENERATED_VERSION = .*?\n    \)\n"),
)


def _protoc(*arguments: str) -> None:
    if status := subprocess.call([sys.executable, "-m", "grpc_tools.protoc", *arguments]):
        sys.exit(status)


def main(directory: str, *protos: str) -> None:
    """Writes the code to an empty directory."""
    outputs = [f"--{kind}_out={directory}" for kind in ("python", "pyi", "grpc_python")]
    names = [Path(each).relative_to("protos").as_posix() for each in protos]
    with tempfile.TemporaryDirectory() as scratch:
        image = Path(scratch, "protos.binpb")  # protoc adds the JSON names to a descriptor set
        _protoc(
            "-Iprotos", "--include_imports", "--include_source_info", f"--descriptor_set_out={image}", *names
        )
        _protoc(f"--descriptor_set_in={image}", *outputs, *names)
    for files, check in VERSION_CHECKS:
        for file in Path(directory).rglob(files):
            code, count = re.subn(check, "", file.read_text("utf-8"), flags=re.DOTALL)
            if count != 1:
                sys.exit(f"{file.name}: the generated version check has changed; update {__file__}")
            file.write_text(code, "utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
