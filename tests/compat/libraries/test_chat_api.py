"""tsc checks that the chat SDK's declarations can stand in for those of every release.

Both are generated from the current protos, which buf checks. The tools are those of the TypeScript library.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.languages import LANGUAGES
from tests.compat.libraries.sources import VERSIONS, replace, require, run
from tests.compat.libraries.test_typescript_api import COMPARISONS, failed_checks
from tests.compat.releases import ROOT, unpack

pytestmark = pytest.mark.needs("node", "releases")

SDK = Path("clients/chat")
RELEASES = [version for version in VERSIONS if version not in ("0.2.0", "0.3.0")]
INPUTS = {"ConnectOptions", "Content", "Method", "WebSocketClass"}
"""Types that programs only pass to the SDK."""
BOTH_WAYS = {"Attachment", "ChatDatabase", "ChatStorage", "ConversationId", "Coordinates"}
BOTH_WAYS |= {"PresenceVisibility", "Role"}
"""Types that programs pass and receive. They only receive all others."""
GENERIC = {"Observable": "<string>", "RequestOf": '<"SendMessage">', "ResponseOf": '<"SendMessage">'}
PRELUDE = """
type OldArguments = ConstructorParameters<typeof Old.ChatError>;
const ChatError_constructor: ConstructorParameters<typeof New.ChatError> = value<OldArguments>();
const ChatError_type: Strict<Old.ChatError> = value<Expanded<Strict<New.ChatError>>>();
const exports_values: Strict<typeof Old> = value<Expanded<Strict<typeof New>>>();
"""


@pytest.fixture(scope="module")
def modules() -> Path:
    directory = require("typescript")
    LANGUAGES["typescript"].make()
    return directory / "node_modules"


def _declare(sdk: Path, modules: Path, output: Path) -> None:
    """Writes the declarations of a copy of the SDK."""
    (sdk / "node_modules").symlink_to(modules)
    (sdk.parents[1] / "protos").symlink_to(ROOT / "protos")
    run(modules / ".bin/buf", "generate", cwd=sdk, PATH=f"{modules / '.bin'}{os.pathsep}{os.environ['PATH']}")
    options = ["--noCheck", "--emitDeclarationOnly", "--outDir", output]
    run(modules / ".bin/tsc", "--project", sdk / "tsconfig.build.json", *options)


@pytest.fixture(scope="module")
def prepared(modules: Path, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """For each release, a directory with its declarations in `old`, the current in `new`, and the checks."""
    current = tmp_path_factory.mktemp("chat")
    shutil.copytree(ROOT / SDK, current / SDK, ignore=shutil.ignore_patterns("node_modules", "dist", "gen"))
    _declare(current / SDK, modules, current / "new")
    directories = {version: tmp_path_factory.mktemp("chat") for version in RELEASES}
    for version, directory in directories.items():
        unpack(version, directory, SDK)
        _declare(directory / SDK, modules, directory / "old")
        shutil.copytree(current / "new", directory / "new")
        (directory / "node_modules").symlink_to(modules)
        (directory / "package.json").write_text(json.dumps({"type": "module"}))
        (directory / "check.ts").write_text(COMPARISONS + PRELUDE + "\n".join(_checks(directory / "old")))
        options = {"noUnusedLocals": False, "types": []}
        config = {"extends": f"./{SDK}/tsconfig.json", "include": ["check.ts"], "compilerOptions": options}
        (directory / "tsconfig.json").write_text(json.dumps(config))
    return directories


def _checks(old: Path) -> Iterator[str]:
    names = re.findall(r"(?m)^export (?:interface|type) (\w+)", (old / "types.d.ts").read_text())
    for exported in re.findall(r"export type \{(.*?)\}", (old / "index.d.ts").read_text()):
        names += re.findall(r"\w+", exported)
    for name in names:
        was, now = (f"{version}.{name}{GENERIC.get(name, '')}" for version in ("Old", "New"))
        if name in INPUTS | BOTH_WAYS:
            yield f"const {name}_input: Strict<{now}> = value<Expanded<Strict<{was}>>>();"
        if name not in INPUTS:
            yield f"const {name}_output: Strict<{was}> = value<Expanded<Strict<{now}>>>();"
        yield f"const {name}_names: Names<{now}> = value<Names<{was}>>();"


@pytest.mark.parametrize("version", RELEASES)
def test_the_api_of_a_release_is_kept(prepared: dict[str, Path], version: str) -> None:
    assert failed_checks(prepared[version]) == {}


def test_breaking_chat_api_changes_are_detected(prepared: dict[str, Path], tmp_path: Path) -> None:
    directory = shutil.copytree(prepared["0.4.0"], tmp_path / "copy", symlinks=True)
    new = directory / "new"
    replace(new / "types.d.ts", "deviceLabel?:", "label?:")
    replace(new / "types.d.ts", "send(content: string | Content)", "send(content: Content)")
    replace(new / "types.d.ts", "readonly hasOlder: boolean", "readonly hasOlder?: boolean")
    replace(new / "types.d.ts", "close(): void;", "close(): void; compact(): void;")
    replace(new / "methods.d.ts", " & typeof PrekeyService.method", "")
    replace(new / "index.d.ts", ", memoryStorage", "")
    assert set(failed_checks(directory)) == {
        "ConnectOptions_names",
        "Conversation_output",
        "Timeline_output",
        "ChatDatabase_input",
        "ChatStorage_input",  # opens a ChatDatabase
        "ConnectOptions_input",  # has a ChatStorage
        "Method_input",
        "Chat_output",  # takes a Method
        "exports_values",
    }
