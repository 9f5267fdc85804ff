"""Where a node can listen."""

from __future__ import annotations

import re
import socket
from pathlib import Path

import pytest

from kvraft.api.addresses import AddressError, check_socket


@pytest.mark.parametrize(
    ("name", "reason"),
    [("none/admin.sock", "No such file or directory"), ("a" * 200, "AF_UNIX path too long")],
)
def test_a_socket_that_cannot_be_made_is_refused_with_the_reason(
    name: str, reason: str, tmp_path: Path
) -> None:
    with pytest.raises(AddressError, match=re.escape(f"{name}: {reason}. Its directory")):
        check_socket(tmp_path / name)


def test_stale_unix_socket_is_removed(tmp_path: Path) -> None:
    path = tmp_path / "admin.sock"
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(path))
    check_socket(path)
    assert not path.exists()
