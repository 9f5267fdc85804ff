"""python -m tests.support.branches REPORT COMMAND...    measures the product's branch coverage in a command

It needs Python 3.14, and measures `kvraft/` and `cli/` of the working directory in every process of this
virtual environment. REPORT receives the branches that were never taken.

The branches are those of the bytecode, so each operand of `and` and `or` has two. Generated and compiled
modules are not measured.
"""

from __future__ import annotations

import mmap
import subprocess
import sys
import sysconfig
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import CodeType

from tests.support.branches import recorder

HOOK = Path(sysconfig.get_path("purelib"), "record_branches.pth")
"""Python runs it at every start, whatever environment a test has passed. In a venv it does so twice."""
HOOK_CODE = (
    "import runpy, sys; sys.monitoring.get_tool(sys.monitoring.COVERAGE_ID) or "
    "runpy.run_path({program!r})['record']({root!r}, {hits!r})\n"
)


def branches_of(code: CodeType, lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yields the position in the map and a description of each branch, also in nested functions."""
    numbers = [number for number, *_ in code.co_positions()]
    for offset, *_ in code.co_branches():
        number = numbers[offset // 2] or code.co_firstlineno
        for side, name in enumerate(("falls through", "jumps")):
            description = f"{number}: {code.co_qualname} never {name}: {lines[number - 1].strip()}"
            yield recorder.position(code, offset, side), description
    for each in code.co_consts:
        if isinstance(each, CodeType) and each.co_name != "__annotate__":  # Python generates those
            yield from branches_of(each, lines)


def report(root: Path, hits: mmap.mmap, output: Path) -> None:
    """Prints the coverage of each package, and writes the missed branches."""
    total, taken, missed = Counter[str](), Counter[str](), []
    for file in sorted(file for each in recorder.PACKAGES for file in (root / each).rglob("*.py")):
        if "_pb2" in file.name:
            continue
        text, name = file.read_text(), file.relative_to(root)
        for position, description in branches_of(
            compile(text, file, "exec", dont_inherit=True), text.split("\n")
        ):
            total.update(groups := ("/".join(name.parent.parts[:2]), "total"))
            if hits[position]:
                taken.update(groups)
            else:
                missed.append(f"{name}:{description}\n")
    output.write_text("".join(missed))
    for group in sorted(total):
        print(f"{taken[group] / total[group]:7.2%} {taken[group]:7,} of {total[group]:7,}  {group}")


def main(output: str, *command: str) -> int:
    """Returns the exit code of the command."""
    root = Path.cwd()
    with tempfile.NamedTemporaryFile() as file:
        file.truncate(recorder.MAP_BYTES)
        Path(file.name).chmod(0o666)  # some tests run programs as another user
        HOOK.write_text(HOOK_CODE.format(program=recorder.__file__, root=str(root), hits=file.name))
        try:
            code = subprocess.run(command, check=False).returncode
        finally:
            HOOK.unlink()
        with mmap.mmap(file.fileno(), 0) as hits:
            report(root, hits, Path(output))
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 and sys.version_info >= (3, 14) else __doc__)
