"""A client from betterproto2, in whose messages a field hides the method of the same name."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from google.protobuf.descriptor import Descriptor

from kvraft.api.operations import contract
from kvraft.testing import LocalCluster
from tests.docs.blocks import ROOT, blocks_of

PACKAGES = ("betterproto2[grpcio]==0.10.0", "betterproto2-compiler==0.10.1", "grpcio-tools")
METHODS = {"dump", "from_dict", "from_json", "is_set", "load", "parse", "to_dict", "to_json"}
PROGRAM = """
import sys
import betterproto2, grpc
from api.kvraft import v1

print(*sorted(name for name in vars(betterproto2.Message) if name.islower() and name[0] != "_"))
with grpc.insecure_channel(sys.argv[1], options=[("grpc.enable_http_proxy", 0)]) as channel:
    status = v1.ClusterServiceStub(channel).status(v1.StatusRequest(with_load=True))
print(len(status.members), status.node_load is not None)
"""


def field_names(messages: Iterable[Descriptor]) -> Iterator[tuple[str, str]]:
    for message in messages:
        yield from ((message.name, field.name) for field in message.fields)
        yield from field_names(message.nested_types)


def test_only_the_documented_field_hides_a_method() -> None:
    messages = [each for file in contract() for each in file.message_types_by_name.values()]
    assert [each for each in field_names(messages) if each[1] in METHODS] == [("StatusResponse", "load")]


@pytest.mark.release(covered_by="test_only_the_documented_field_hides_a_method")
def test_the_manuals_stubs_read_the_status(tmp_path: Path) -> None:
    python, uv = tmp_path / "venv" / "bin" / "python", Path(sys.executable).with_name("uv")
    subprocess.run([uv, "venv", "--quiet", "--python", sys.executable, tmp_path / "venv"], check=True)
    subprocess.run([uv, "pip", "install", "--quiet", "--python", python, *PACKAGES], check=True)
    shutil.copytree(ROOT / "protos", tmp_path / "protos")
    blocks = blocks_of(ROOT / "docs" / "clients" / "grpc.md")
    (commands,) = (each.code for each in blocks if "betterproto2" in each.code)
    path = {"PATH": f"{python.parent}:{os.environ['PATH']}"}
    subprocess.run(["bash", "-ec", commands], cwd=tmp_path, env=path, check=True)
    with LocalCluster(nodes=1) as cluster:
        output = subprocess.check_output([python, "-c", PROGRAM, cluster.endpoints], cwd=tmp_path, text=True)
    assert output.splitlines() == [" ".join(sorted(METHODS)), "1 True"]
