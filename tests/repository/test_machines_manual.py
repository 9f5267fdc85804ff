"""The systemd drill finds every command of a page, so that it can tell which ones it has not run."""

from __future__ import annotations

from pathlib import Path

from tests.deploy.machines.manual import commands
from tests.deploy.machines.omitted import OMISSIONS, is_only_named

PAGE = """\
# Title

`kvraft apply` reads `kvraft.toml`. Run `ssh-keygen -R HOST` and `chat/node1/install.sh HOST`.

## Steps

```sh
# a comment, and no heading
kvraft apply chat \\
  --dry-run
python - <<'END'
print("`kvctl check`")
END
```

```console
$ kvctl get key
value
$ kvctl check
```

```toml
key = "`kvctl status`"
```
"""


def test_commands_are_found_in_blocks_and_in_sentences(tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(PAGE)
    found = commands(tmp_path / "page.md")
    assert [(each.heading, each.line, each.text, each.shown) for each in found] == [
        ("Title", 3, "kvraft apply", ""),
        ("Title", 3, "ssh-keygen -R HOST", ""),
        ("Title", 3, "chat/node1/install.sh HOST", ""),
        ("Steps", 9, "kvraft apply chat \\\n  --dry-run", ""),
        ("Steps", 11, "python - <<'END'\nprint(\"`kvctl check`\")\nEND", ""),
        ("Steps", 17, "kvctl get key", "value\n"),
        ("Steps", 19, "kvctl check", ""),
    ]
    in_blocks = found[3:]
    assert [each.text for each in found if is_only_named(each, in_blocks)] == ["kvraft apply"]
    assert [each.text for each in found if is_only_named(each, [])] == []


def test_every_omission_still_has_a_command() -> None:
    assert [each for each in OMISSIONS if not any(map(each.covers, commands(each.page)))] == []
