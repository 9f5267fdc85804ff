"""tsc checks that the package's declarations can stand in for those of the last release.

Its declarations are built against the current generated modules, whose contents buf checks. Only the
names that each of these modules exports are checked here.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.languages import LANGUAGES
from tests.compat.breaks import problems
from tests.compat.libraries.sources import extract, replace, require, run
from tests.compat.test_proto_builds import released_files

pytestmark = pytest.mark.needs("node", "releases")

INPUTS = {"Config", "Device", "TlsFiles", "WatchKeys"}
"""Types that programs pass to the library. They receive all others from it. Every type must also fit in the
opposite direction: a program may read its options, and implement what it receives, as a test's fake does."""
COMPARISONS = """
import type * as Old from "./old/index.js";
import type * as New from "./new/index.js";
declare function value<T>(): T;
// Methods as function properties, because tsc compares only their parameters strictly.
type Strict<T> = { [K in keyof T]: T[K] extends (...args: infer A) => infer R ? (...args: A) => R : T[K] };
// With the same alias on both sides, tsc would compare only its arguments.
type Expanded<T> = { [K in keyof T]: T[K] };
// Member and option names, because an optional one can be removed without affecting assignability.
type Options<F> = F extends (...args: infer A) => unknown
  ? { [I in keyof A]-?: keyof NonNullable<A[I]> }[number]
  : never;
type Names<T> = { [K in keyof T]-?: K | `${K & string}(${Options<T[K]> & string})` }[keyof T];
"""
PRELUDE = """
type OldArguments = ConstructorParameters<typeof Old.Client>;
const Client_constructor: ConstructorParameters<typeof New.Client> = value<OldArguments>();
"""


@pytest.fixture(scope="module")
def package() -> Path:
    directory = require("typescript")
    LANGUAGES["typescript"].make()
    return directory


def _prepare(package: Path, directory: Path) -> None:
    """Writes the declarations of the release to `old`, the current ones to `new`, and the checks."""
    release = extract("typescript", directory)
    (directory / "node_modules").symlink_to(package / "node_modules")
    (directory / "package.json").write_text(json.dumps({"type": "module"}))
    shutil.copytree(package / "dist", directory / "new")
    (release / "src" / "gen").symlink_to(directory / "new" / "gen")
    options = [
        "--noCheck",
        "--emitDeclarationOnly",
        "--allowJs",
        "false",
        "--checkJs",
        "false",
        "--outDir",
        directory / "old",
    ]
    run(directory / "node_modules/.bin/tsc", "--project", release / "tsconfig.build.json", *options)
    (directory / "old" / "gen").symlink_to(directory / "new" / "gen")
    for file in [*directory.glob("old/*.d.ts"), *directory.glob("new/*.d.ts")]:
        # A class with private members is compatible only with itself.
        file.write_text(re.sub(r"(?m)^ *(#private;|private (?!constructor).*)\n", "", file.read_text()))
    checks = [*_export_checks(directory / "old"), *_generated_name_checks()]
    (directory / "check.ts").write_text(COMPARISONS + PRELUDE + "\n".join(checks))
    config = {
        "extends": str(package / "tsconfig.json"),
        "include": ["check.ts"],
        "compilerOptions": {"noUnusedLocals": False},
    }
    (directory / "tsconfig.json").write_text(json.dumps(config))


def _export_checks(old: Path) -> Iterator[str]:
    index, declarations = (old / "index.d.ts").read_text(), "".join(map(Path.read_text, old.glob("*.d.ts")))
    for is_type, names in re.findall(r"export (type )?\{(.*?)\}", index, re.DOTALL):
        for is_own_type, name in re.findall(r"(type )?(\w+)", names):
            if f"export declare function {name}(" in declarations:
                yield f"const {name}_function: typeof Old.{name} = value<typeof New.{name}>();"
                continue
            source, target = ("Old", "New") if name in INPUTS or name == "Reason" else ("New", "Old")
            yield f"const {name}_type: Strict<{target}.{name}> = value<Expanded<Strict<{source}.{name}>>>();"
            # Only the library creates the instances of its classes, and `Reason` may grow.
            is_open = name != "Reason" and f"export declare class {name} " not in declarations
            if is_open:
                opposite = f"Strict<{source}.{name}> = value<Expanded<Strict<{target}.{name}>>>()"
                yield f"const {name}_opposite: {opposite};"
            yield f"const {name}_names: Names<New.{name}> = value<Names<Old.{name}>>();"
            if not (is_type or is_own_type):
                yield f"type {name}_value = typeof New.{name};"


def _generated_name_checks() -> Iterator[str]:
    for file in released_files().values():
        module = f"{Path(file.name).stem}_pb"
        yield f'import type * as {module} from "./new/gen/kvraft/v1/{module}.js";'
        for each in (*file.message_type, *file.enum_type):
            yield f"type {each.name}_export = [{module}.{each.name}, typeof {module}.{each.name}Schema];"


def failed_checks(directory: Path) -> dict[str, str]:
    """Returns tsc's errors by the name of the failed check."""
    command = [directory / "node_modules/.bin/tsc", "--pretty", "false"]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    lines = (directory / "check.ts").read_text().splitlines()
    errors = re.findall(r"^check\.ts\((\d+),\d+\): (.*(?:\n .*)*)", done.stdout, re.MULTILINE)
    assert errors or done.returncode == 0, done.stdout + done.stderr
    return {lines[int(number) - 1].split()[1].rstrip(":"): error for number, error in errors}


def unlisted_failures(directory: Path, check: str = "typescript") -> list[str]:
    return problems(check, (f"{name}: {error}" for name, error in failed_checks(directory).items()))


def names_of(failures: list[str]) -> set[str]:
    return {each.partition(":")[0] for each in failures}


def test_the_api_of_the_last_release_is_kept(package: Path, tmp_path: Path) -> None:
    _prepare(package, tmp_path)
    assert unlisted_failures(tmp_path) == []


@pytest.mark.release(covered_by="test_the_api_of_the_last_release_is_kept")
def test_breaking_typescript_api_changes_are_detected(package: Path, tmp_path: Path) -> None:
    _prepare(package, tmp_path)
    new = tmp_path / "new"
    replace(new / "client.d.ts", "timeoutMs?:", "deadlineMs?:")
    replace(new / "client.d.ts", "hold(ttlMs: number", "hold(ttlMs: 1000 | 2000")
    replace(new / "errors.d.ts", "retryAfterMs: number;", "retryAfterMs: number | undefined;")
    replace(new / "index.d.ts", "Revision, ", "")
    replace(new / "gen/kvraft/v1/history_pb.d.ts", "const ConversationSchema:", "const ChatSchema:")
    assert names_of(unlisted_failures(tmp_path)) == {
        "Config_names",
        "Client_type",
        "KvraftError_type",
        "Revision_type",
        "Revision_names",
        "Revision_opposite",
        "Conversation_export",
    }


@pytest.mark.release(covered_by="test_the_api_of_the_last_release_is_kept")
def test_a_changed_function_and_changes_in_the_opposite_direction_are_detected(
    package: Path, tmp_path: Path
) -> None:
    _prepare(package, tmp_path)
    new = tmp_path / "new"
    replace(new / "regions.d.ts", "function shardOf(", "function shardOf(shards: number, ")
    replace(new / "client.d.ts", "timeoutMs?: number", "timeoutMs?: string | number")
    replace(new / "watch.d.ts", "interface Revision {", "interface Revision { isLast: boolean;")
    assert names_of(unlisted_failures(tmp_path)) == {
        "shardOf_function",
        "Config_opposite",
        "Revision_opposite",
    }
