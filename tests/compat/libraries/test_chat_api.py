"""tsc checks that the declarations of each entry point of the chat SDK can stand in for the last release's.

A program may read, pass or implement any exported type, so each must be assignable in both directions.

Both are generated from the current protos, which buf checks. The tools are those of the TypeScript library.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.clients.languages import LANGUAGES
from tests.compat.libraries.sources import replace, require, run
from tests.compat.libraries.test_typescript_api import COMPARISONS, failed_checks, unlisted_failures
from tests.compat.releases import LAST, ROOT, unpack

pytestmark = pytest.mark.needs("node", "releases")

SDK = Path("clients/chat")
PROGRAMS = Path(__file__).with_name("programs")
CURRENT = "current"
GENERIC = {
    "Observable": "<string>",
    "RequestOf": '<"SendMessage">',
    "ResponseOf": '<"SendMessage">',
    "Sendable": "<Blob>",
}
PRELUDE = """
type OldArguments = ConstructorParameters<typeof Old.ChatError>;
const ChatError_constructor: ConstructorParameters<typeof New.ChatError> = value<OldArguments>();
const ChatError_type: Strict<Old.ChatError> = value<Expanded<Strict<New.ChatError>>>();
"""
Declared = Callable[[str], Path]


@pytest.fixture(scope="module")
def modules() -> Path:
    directory = require("typescript")
    LANGUAGES["typescript"].make()
    return directory / "node_modules"


@pytest.fixture(scope="module")
def declared(modules: Path, tmp_path_factory: pytest.TempPathFactory) -> Declared:
    """A function that returns the package of a release, or of `CURRENT`, with its declarations in `dist`."""

    @cache
    def declare(version: str) -> Path:
        directory = tmp_path_factory.mktemp("chat")
        sdk = directory / SDK
        if version == CURRENT:
            shutil.copytree(ROOT / SDK, sdk, ignore=shutil.ignore_patterns("node_modules", "dist", "gen"))
        else:
            unpack(version, directory, SDK)
        (sdk / "node_modules").symlink_to(modules)
        (directory / "protos").symlink_to(ROOT / "protos")
        tools = modules / ".bin"
        run(tools / "buf", "generate", cwd=sdk, PATH=f"{tools}{os.pathsep}{os.environ['PATH']}")
        run(tools / "tsc", "--project", sdk / "tsconfig.build.json", "--noCheck", "--emitDeclarationOnly")
        return sdk

    return declare


def _write_project(directory: Path, sdk: Path, file: str) -> None:
    """Configures tsc to check a file with the strict options of the SDK."""
    options = {"noUnusedLocals": False, "types": []}
    config = {"extends": str(sdk / "tsconfig.json"), "include": [file], "compilerOptions": options}
    (directory / "tsconfig.json").write_text(json.dumps(config))
    (directory / "package.json").write_text(json.dumps({"type": "module"}))


def _prepare(old: Path, new: Path, directory: Path) -> None:
    """Writes the declarations of two packages to `old` and `new`, and the checks."""
    shutil.copytree(old / "dist", directory / "old")
    shutil.copytree(new / "dist", directory / "new")
    (directory / "node_modules").symlink_to(old / "node_modules")
    exports = json.loads((old / "package.json").read_text())["exports"]
    entry_points = [directory / "old" / Path(each["types"]).name for each in exports.values()]
    checks = [line for each in entry_points for line in _checks(each)]
    (directory / "check.ts").write_text(COMPARISONS + PRELUDE + "\n".join(checks))
    _write_project(directory, old, "check.ts")


def _exported_types(file: Path) -> list[str]:
    text = file.read_text()
    names = re.findall(r"(?m)^export (?:interface|type) (\w+)", text)
    for is_type, listed in re.findall(r"(?m)^export (type )?\{(.*?)\}", text):
        names += re.findall(r"\w+" if is_type else r"type (\w+)", listed)
    for module in re.findall(r'(?m)^export (?:type )?\* from "(.*)\.js"', text):
        names += _exported_types(file.parent / f"{module}.d.ts")
    return names


def _checks(entry_point: Path) -> Iterator[str]:
    """Yields a line for each check. `input` passes an old value to the new SDK, and `output` the reverse."""
    module = entry_point.name.removesuffix(".d.ts")
    old, new = f"Old_{module}", f"New_{module}"
    yield f'import type * as {old} from "./old/{module}.js";'
    yield f'import type * as {new} from "./new/{module}.js";'
    yield f"const {module}_values: Strict<typeof {old}> = value<Expanded<Strict<typeof {new}>>>();"
    for name in _exported_types(entry_point):
        was, now = (f"{version}.{name}{GENERIC.get(name, '')}" for version in (old, new))
        label = name if module == "index" else f"{module}_{name}"
        yield f"const {label}_input: Strict<{now}> = value<Expanded<Strict<{was}>>>();"
        yield f"const {label}_output: Strict<{was}> = value<Expanded<Strict<{now}>>>();"
        yield f"const {label}_names: Names<{now}> = value<Names<{was}>>();"


def test_the_api_of_the_last_release_is_kept(declared: Declared, tmp_path: Path) -> None:
    _prepare(declared(LAST), declared(CURRENT), tmp_path)
    assert unlisted_failures(tmp_path, "chat") == []


@pytest.mark.parametrize("program", sorted(each.name for each in PROGRAMS.glob("chat_*.ts")))
@pytest.mark.parametrize("is_current", [True, pytest.param(False, marks=pytest.mark.release)])
def test_a_program_compiles_with_the_last_release_and_with_this_version(
    declared: Declared, modules: Path, program: str, is_current: bool, tmp_path: Path
) -> None:
    sdk = declared(CURRENT if is_current else LAST)
    shutil.copy(PROGRAMS / program, tmp_path)
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules" / "kvraft-chat").symlink_to(sdk)
    _write_project(tmp_path, sdk, program)
    run(modules / ".bin/tsc", cwd=tmp_path)


@pytest.mark.release(covered_by="test_the_api_of_the_last_release_is_kept")
def test_breaking_chat_api_changes_are_detected(declared: Declared, tmp_path: Path) -> None:
    _prepare(declared(CURRENT), declared(CURRENT), tmp_path)
    new = tmp_path / "new"
    replace(new / "types.d.ts", "deviceLabel?:", "label?:")
    replace(new / "types.d.ts", "(content: string | Content<", "(content: Content<")
    replace(new / "types.d.ts", "readonly hasOlder: boolean", "readonly hasOlder?: boolean")
    replace(new / "types.d.ts", "close(): void;", "close(): void; compact(): void;")
    replace(new / "methods.d.ts", " & typeof PrekeyService.method", "")
    replace(new / "index.d.ts", ", memoryStorage", "")
    replace(new / "types.d.ts", "interface Device {", "interface Device { platform: string;")
    replace(new / "types.d.ts", "provider: string;", "provider: string | number;")
    replace(new / "encryption/hooks.d.ts", "interface FileCipher {", "interface FileCipher { abort(): void;")
    replace(new / "expo/app.d.ts", "cacheBytes?:", "cacheBytes:")
    assert set(failed_checks(tmp_path)) == {
        "ConnectOptions_names",
        "Conversation_output",
        "Timeline_output",
        "ChatDatabase_input",
        "ChatStorage_input",  # opens a ChatDatabase
        "ConnectOptions_input",  # has a ChatStorage
        "Method_input",
        "Chat_output",  # takes a Method
        "Chat_input",  # returns a Device
        "KeyUpload_input",  # is the request of a Method
        "KeyUpload_output",
        "EncryptionHooks_input",  # returns a KeyUpload
        "EncryptionHooks_output",
        "index_values",
        "Device_input",  # a program may construct what it receives
        "PushToken_output",  # and read what it passes
        "FileCipher_input",
        "encryption_EncryptionHooks_input",
        "encryption_EncryptionHooks_output",
        "encryption_FileCipher_input",
        "encryption_KeyUpload_input",
        "encryption_KeyUpload_output",
        "encryption_values",
        "expo_ExpoOptions_input",
        "expo_ExpoOptions_names",
        "expo_values",
    }
