"""The commands of the manual's pages, and an operator who types them."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests.deploy.lab.reader import Reader
from tests.deploy.machines import site
from tests.deploy.machines.cache import SITES
from tests.docs.blocks import ROOT, blocks_of
from tests.docs.running import commands_of

_OPERATING = ROOT / "docs" / "operating"
DEPLOYING = _OPERATING / "deploying.md"
CHANGING = _OPERATING / "changing-a-deployment.md"
UPGRADES = _OPERATING / "upgrades.md"
RECOVERY = _OPERATING / "recovery.md"
RESTORING = _OPERATING / "restoring.md"
BACKUPS = _OPERATING / "backups.md"
PAGES = (DEPLOYING, CHANGING, UPGRADES, RECOVERY, RESTORING)
"""Those that the drill follows whole."""
PROGRAMS = (
    *(
        "kvraft",
        "kvctl",
        "systemctl",
        "journalctl",
        "sudo",
        "ssh",
        "ssh-keygen",
        "scp",
        "curl",
        "env",
        "make",
    ),
    *("helm", "kubectl"),
    *("python", "python3", "pip", "apt-get", "dnf", "rm", "mv", "cp", "install", "chown", "chmod", "."),
)
"""Code in a sentence is a command if it begins with one of these or with a script, and has arguments."""

_PROMPTS = {"console": "$ ", "sh": ""}
_QUOTED = re.compile(rf"((?:{'|'.join(map(re.escape, PROGRAMS))}|\S*/\S+\.sh|/\S+/bin/\S+) .*)")


@dataclass(frozen=True, kw_only=True)
class Command:
    page: Path
    heading: str
    line: int
    text: str
    shown: str = ""
    """The output on the page."""
    is_quoted: bool = False
    """Whether it stands in a sentence or a table."""

    def __str__(self) -> str:
        return f"{self.page.name}:{self.line} ({self.heading}): {self.text.splitlines()[0]}"


@cache
def commands(page: Path) -> list[Command]:
    """Returns those of the shell blocks and of the text, in their order."""
    blocks = {each.line: each for each in blocks_of(page)}
    in_blocks = {each.line + offset for each in blocks.values() for offset in range(each.code.count("\n"))}
    found, heading = [], ""
    for number, line in enumerate(page.read_text().splitlines(), 1):
        if number in blocks and blocks[number].language in _PROMPTS:
            block = blocks[number]
            for text, shown in commands_of(block.code, _PROMPTS[block.language]):
                if text and not text.startswith("#"):
                    found.append(Command(page=page, heading=heading, line=number, text=text, shown=shown))
                number += text.count("\n") + 1 + shown.count("\n")  # noqa: PLW2901
        elif number in in_blocks:
            continue
        elif re.match("#+ ", line):
            heading = line.lstrip("# ")
        else:
            quoted = filter(_QUOTED.fullmatch, re.findall("`([^`]+)`", line))
            found += (
                Command(page=page, heading=heading, line=number, text=each, is_quoted=True) for each in quoted
            )
    return found


def followed() -> list[Command]:
    """Returns the commands of `PAGES` that have succeeded in any site of this run."""
    records = {line for file in SITES.glob("*/followed") for line in file.read_text().splitlines()}
    return [each for page in PAGES for each in commands(page) if str(each) in records]


def _record(*succeeded: Command) -> None:
    with (site.STATE / "followed").open("a") as file:
        file.writelines(f"{each}\n" for each in succeeded)


class Operator:
    """Types into a terminal on the workstation. Every method raises AssertionError if a command fails."""

    def __init__(self, terminal: Reader) -> None:
        self._terminal = terminal
        self.typed: list[str] = []

    def type(self, text: str, shown: str = "") -> str:
        """Runs a command that no page has, such as one for a step that the page describes in words."""
        self.typed.append(text)
        return self._terminal.type(text, shown)

    def check(self, text: str) -> bool:
        """Returns whether a command succeeds. It prints nothing, so it suits polling."""
        return self._terminal.attempt(text)[0] == 0

    def refusal(self, text: str) -> str:
        """Returns the output of a command that must fail."""
        code, output = self._terminal.attempt(text)
        assert isinstance(code, int), f"{text}: exit code {code}"
        assert code, f"{text} has succeeded:\n{output}"
        print(f"$ {text}\n{output}[exit code {code}]", flush=True)
        return output

    def read(
        self, page: Path, heading: str, replacing: Mapping[str, str] | None = None, shell: str = ""
    ) -> Steps:
        """Returns the commands of a section's blocks. `replacing` fills in what a reader would. With `shell`,
        they are the input of that command, as in `ssh HOST sudo bash`."""
        section = [each for each in commands(page) if each.heading == heading and not each.is_quoted]
        return Steps(self, section, replacing or {}, shell)

    def follow(self, page: Path, heading: str, replacing: Mapping[str, str] | None = None) -> str:
        """Runs all blocks of a section, and returns their output."""
        return self.read(page, heading, replacing).finish()

    def quote(
        self,
        page: Path,
        heading: str,
        part: str,
        replacing: Mapping[str, str] | None = None,
        *,
        fails: bool = False,
    ) -> str:
        """Runs the command in a section's text that contains `part`."""
        found = [it for it in commands(page) if it.heading == heading and it.is_quoted and part in it.text]
        assert len({each.text for each in found}) == 1, f"{heading!r} has {found} for {part!r}"
        text = Steps(self, found, replacing or {}).filled(found[0])
        printed = self.refusal(text) if fails else self.type(text)
        _record(*found)
        return printed


class Steps:
    """The commands of a section that the operator has not reached yet."""

    def __init__(
        self, operator: Operator, section: list[Command], replacing: Mapping[str, str], shell: str = ""
    ) -> None:
        assert section, "the page has no commands under this heading"
        for placeholder in replacing:
            assert any(placeholder in each.text for each in section), f"{section[0]}: no {placeholder!r}"
        self._operator, self._replacing, self._shell = operator, replacing, shell
        self._remaining = list(section)

    def filled(self, command: Command) -> str:
        text = command.text
        for placeholder, value in self._replacing.items():
            text = text.replace(placeholder, value)
        return f"{self._shell} <<< {shlex.quote(text)}" if self._shell else text

    def before(self, part: str) -> str:
        """Runs the commands before the next one that contains `part`, and returns their output."""
        return self._run(self._position(part))

    def through(self, part: str, *, answer: str = "") -> str:
        """Also runs that command, with `answer` as its input, and returns only its output."""
        self.before(part)
        return self._run(1, answer)

    def skip(self, part: str) -> None:
        """Runs the commands before one that does not apply here, and omits it."""
        self.before(part)
        del self._remaining[0]

    def finish(self) -> str:
        return self._run(len(self._remaining))

    def _position(self, part: str) -> int:
        found = [at for at, each in enumerate(self._remaining) if part in each.text]
        assert found, f"no further command has {part!r}: {list(map(str, self._remaining))}"
        return found[0]

    def _run(self, count: int, answer: str = "") -> str:
        printed = ""
        for _ in range(count):
            command = self._remaining.pop(0)
            text = self.filled(command)
            typed = f"echo {shlex.quote(answer)} | {text}" if answer else text
            try:
                printed += self._operator.type(typed, command.shown)
            except AssertionError as error:
                raise AssertionError(f"{command.page.name}:{command.line}: {error}") from None
            _record(command)
        return printed
