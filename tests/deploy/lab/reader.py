"""Follows sections of the manual as written, in one terminal.

Commands and their output follow the conventions of tests/docs, but a block marked `not run` does run here.
A block of another language is written to a file if its first line names one, as in `# values.yaml`.
"""

from __future__ import annotations

import os
import re
import select
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.docs.blocks import Block, blocks_of
from tests.docs.running import commands_of, looks_like

PATIENCE_S = 1800.0
"""For one command, which may be a build."""

_FILE = re.compile(r"# ([\w./-]+\.\w+)\n")
_EXIT_CODE = re.compile(r"# exit code (\d+)$")
_STOP_AT_FAILURE = "trap 'failure=$?; trap - ERR; return $failure' ERR"
"""As `set -e` does, but it ends only the sourced file."""


def blocks_under(page: Path, heading: str = "") -> list[Block]:
    """Returns the blocks from a heading to the next one of any level. Without a heading, returns all."""
    blocks = blocks_of(page)
    if not heading:
        return blocks
    in_blocks = {each.line + offset for each in blocks for offset in range(each.code.count("\n"))}
    lines = page.read_text().splitlines()
    starts = [at for at, line in enumerate(lines, 1) if re.match("#+ ", line) and at not in in_blocks]
    matches = [at for at in starts if lines[at - 1].lstrip("# ") == heading]
    assert len(matches) == 1, f"{page.name} has {len(matches)} headings {heading!r}"
    end = next((at for at in starts if at > matches[0]), len(lines))
    return [each for each in blocks if matches[0] < each.line <= end]


class Reader:
    """A bash that starts in `directory`. Its variables and its working directory last until `close`.
    With `entering`, it runs where those words take a command, and must find `scratch` there."""

    def __init__(self, directory: Path, scratch: Path, entering: Sequence[str | Path] = ()) -> None:
        self.directory = directory
        self._script, self._output = scratch / "command.sh", scratch / "output"
        self._followed: set[Block] = set()
        self._bash = subprocess.Popen(
            [*entering, "bash", "-uo", "pipefail"],
            cwd=directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )

    def close(self) -> None:
        """Ends the shell and whatever it has started."""
        with self._bash:
            os.killpg(self._bash.pid, signal.SIGKILL)

    def follow(
        self, page: Path, heading: str, *positions: int, replacing: Mapping[str, str] | None = None
    ) -> str:
        """Runs a section's blocks, or those at these positions in it, and returns what they printed.
        `replacing` fills in the placeholders that a reader would. Raises AssertionError."""
        blocks = blocks_under(page, heading)
        blocks = [blocks[at] for at in positions] or blocks
        assert blocks, f"{page.name} has no code under {heading!r}"
        for placeholder in replacing or {}:
            assert any(placeholder in each.code for each in blocks), f"{heading!r} has no {placeholder!r}"
        printed, started = "", time.monotonic()
        for block in blocks:
            try:
                printed += self._follow(block, replacing or {})
            except AssertionError as error:
                raise AssertionError(f"{block}: {error}") from None
            self._followed.add(block)
        print(f"=== {heading}: {time.monotonic() - started:.0f} s", flush=True)
        return printed

    def skipped(self, page: Path, heading: str = "") -> list[str]:
        """Returns the blocks with commands or files of a page or a section that were never followed."""
        blocks = (each for each in blocks_under(page, heading) if each not in self._followed)
        return [str(each) for each in blocks if each.language in ("console", "sh") or _FILE.match(each.code)]

    def type(self, command: str, shown: str = "") -> str:
        """Runs a command and returns its output, which must look like `shown`. Raises AssertionError."""
        started = time.monotonic()
        print(f"$ {command}", flush=True)
        code, output = self.attempt(command)
        print(f"{output}[{time.monotonic() - started:.0f} s]", flush=True)
        expected = int(match[1]) if (match := _EXIT_CODE.search(command)) else 0
        assert code == expected, f"{command}: exit code {code}\n{output}"
        assert looks_like(shown, output), f"{command}: it prints\n{output}instead of\n{shown}"
        return output

    def attempt(self, command: str) -> tuple[int | str, str]:
        """Returns a command's exit code, or why it has none, and its output."""
        return self._execute(command), self._output.read_text(errors="replace")

    def _follow(self, block: Block, replacing: Mapping[str, str]) -> str:
        code = block.code
        for placeholder, value in replacing.items():
            code = code.replace(placeholder, value)
        if block.language in ("console", "sh"):
            if block.given:
                self.type(block.given)
            commands = commands_of(code) if block.language == "console" else [(code.rstrip(), "")]
            return "".join(self.type(command, shown) for command, shown in commands)
        if file := _FILE.match(code):
            assert self._execute("pwd") == 0
            path = Path(self._output.read_text().strip(), file[1])
            path.parent.mkdir(exist_ok=True)
            path.write_text(code)
        return ""

    def _execute(self, command: str) -> int | str:
        self._script.write_text(f"{_STOP_AT_FAILURE}\n{command}\n")
        self._output.unlink(missing_ok=True)  # a background job keeps the old file
        line = f"source '{self._script}' < /dev/null &> '{self._output}'; echo $?; trap - ERR\n"
        self._bash.stdin.write(line.encode())
        if not select.select([self._bash.stdout], [], [], PATIENCE_S)[0]:
            return f"missing after {PATIENCE_S:.0f} s"
        code = self._bash.stdout.readline()
        return int(code) if code else "missing, because the shell has ended"
