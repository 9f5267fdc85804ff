"""`buf breaking` against every release."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.compat.releases import BUF, COMMITS, ROOT
from tests.compat.surface import FROZEN

RULES = {"version": "v2", "breaking": {"use": ["FILE"]}}
"""The strictest category: it also protects generated code, and detects deleted RPCs."""
ACCEPTED = {
    "0.1.0": re.compile(
        # Declaring an RPC idempotent changes nothing for its existing callers.
        r'"idempotency_level" from "IDEMPOTENCY_UNKNOWN"'
        # 0.1.0 had no Go or Java packages; those of 0.2.0 are kept.
        r'|File option "(go_package|java_package|java_multiple_files)"'
        # The peer protocol and the stored rows were never part of a client RPC.
        r'|file "kvraft/v1/(command|raft)\.proto" was deleted|message "(User|Queue|Entry)Row" was deleted'
    ),
    # These files re-export the types that moved; `test_proto_builds` checks that no name is lost.
    "0.3.0": re.compile(
        r'^kvraft/v1/(history|media|push|settings)\.proto:.* (message|enum) "[\w.]+" was deleted from file'
        # The name that was the default while the file defined `Media`.
        r'|"java_outer_classname" changed from "" to "MediaOuterClass"'
    ),
}


def _breaks(protos: Path, version: str) -> list[str]:
    image = FROZEN / version / "protos.binpb.gz"
    command = [BUF, "breaking", "--against", image, "--config", json.dumps(RULES)]
    done = subprocess.run(command, cwd=protos, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 100), done.stderr
    accepted = ACCEPTED.get(version)
    return [line for line in done.stdout.splitlines() if not (accepted and accepted.search(line))]


@pytest.mark.parametrize("version", COMMITS)
def test_the_protos_of_a_release_are_kept(version: str) -> None:
    assert _breaks(ROOT / "protos", version) == []


def test_a_renamed_rpc_is_detected(tmp_path: Path) -> None:
    protos = shutil.copytree(ROOT / "protos", tmp_path / "protos")
    file = protos / "kvraft" / "v1" / "kv.proto"
    file.write_text(file.read_text().replace("rpc Put(", "rpc Store("))
    (found,) = _breaks(protos, "0.1.0")
    assert 'RPC "Put" on service "KvService" was deleted' in found
