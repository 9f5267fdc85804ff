"""The documentation states correctly how the libraries of 0.2.0 present an event."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from kvraft.v1 import message_pb2
from tests.clients.languages import LANGUAGES
from tests.compat.libraries.sources import extract, require, run
from tests.compat.releases import ROOT, Tree

EVENT = message_pb2.Message(content_type=message_pb2.CONTENT_TYPE_EVENT).SerializeToString()
PYTHON = f"""
from kvraft.client import Message
from kvraft.v1 import message_pb2
print(Message.of(message_pb2.Message.FromString({EVENT!r})).content_type.name)
"""
GO = """package main
import ("fmt"; "google.golang.org/protobuf/proto"; v1 "kvraft.dev/go/kvraft/v1")
func main() { var m v1.Message; proto.Unmarshal([]byte{BYTES}, &m); fmt.Println(m.ContentType) }
"""
TYPESCRIPT = """
import { fromBinary } from "@bufbuild/protobuf";
import { ContentType, MessageSchema } from "kvraft/v1/message";
const { contentType } = fromBinary(MessageSchema, Uint8Array.of(BYTES));
console.log(String(ContentType[contentType] ?? contentType));
"""
BYTES = ", ".join(map(str, EVENT))


def _documented(language: str) -> list[str]:
    page = (ROOT / "CHANGELOG.md").read_text()
    return re.findall(rf"(?m)^\| [\w, ]*{language}[\w, ]* \| `(\w+)`", page)


def test_old_python_client_decodes_events_as_documented(releases: dict[str, Tree]) -> None:
    assert releases["0.2.0"].python("-c", PYTHON).split() == _documented("Python")


@pytest.mark.needs("go", "releases")
def test_old_go_client_decodes_events_as_documented(tmp_path: Path) -> None:
    library = extract("0.2.0", "go", tmp_path)
    (library / "main.go").write_text(GO.replace("BYTES", BYTES))
    assert run("go", "run", ".", cwd=library).split() == _documented("Go")


@pytest.mark.needs("node", "releases")
def test_old_typescript_client_decodes_events_as_documented(tmp_path: Path) -> None:
    library = extract("0.2.0", "typescript", tmp_path)
    LANGUAGES["typescript"].make()
    (library / "node_modules").symlink_to(require("typescript") / "node_modules")
    run("npm", "run", "build", cwd=library)
    printed = run("node", "--input-type=module", "-e", TYPESCRIPT.replace("BYTES", BYTES), cwd=library)
    assert printed.split() == _documented("TypeScript")
