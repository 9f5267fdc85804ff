"""A new token is never written to a file that all users can read."""

from __future__ import annotations

import errno
import os
import stat
import time
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvctl.root import kvctl
from tests.unit.cli.served import serving


@pytest.mark.skipif(not hasattr(os, "fchmod"), reason="needs POSIX permissions")
def test_no_token_is_created_unless_its_file_becomes_private(tmp_path: Path) -> None:
    file = tmp_path / "token"

    def add_token() -> object:
        file.touch()
        file.chmod(0o644)
        with file.open("w") as out, redirect_stdout(out), pytest.raises(SystemExit) as end:
            kvctl(["--endpoints", served.node.endpoints, "token", "add", "chat"])
        return end.value.code

    with serving() as served, served.client() as client:
        served.node.node.wall_ms = int(time.time() * 1_000)
        assert served.run("principal", "set", "chat").exit_code == 0
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "fchmod", Mock(side_effect=OSError(errno.EPERM, "Operation not permitted")))
            assert (add_token(), file.read_text(), list(client.auth.get().tokens)) == (2, "", [])
        assert (add_token(), stat.S_IMODE(file.stat().st_mode)) == (0, 0o600)
        assert len(client.auth.get().tokens) == 1
