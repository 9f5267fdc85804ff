"""Access that an operator has granted with an ACL or with `SupplementaryGroups=`, on real files."""

from __future__ import annotations

import base64
import errno
import os
import pwd
import struct
from pathlib import Path

import pytest

from kvraft.commands.apply.agent import files
from kvraft.commands.apply.agent.permissions import Permissions, find_wrong
from kvraft.commands.apply.agent.system import System

KEY = "/etc/kvraft/backup.key"
WANTED = {KEY: Permissions(owner="nobody", mode=0o600)}
NOBODY = pwd.getpwnam("nobody")
ACL = "system.posix_acl_access"
OWNER, USER, OWNING_GROUP, GROUP, MASK, OTHERS = 1, 2, 4, 8, 16, 32


class Machine(System):
    """All its files belong to root."""

    def owner_of(self, path: Path) -> str:
        return "root"


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    machine = Machine(tmp_path)
    machine.path(KEY).parent.mkdir(parents=True)
    machine.path(KEY).touch(0o600)
    return machine


def set_acl(path: Path, tag: int, number: int, mask: int) -> None:
    """Grants read access, as `setfacl` does."""
    entries = [(OWNER, 6, -1), (tag, 4, number), (OWNING_GROUP, 0, -1), (MASK, mask, -1), (OTHERS, 0, -1)]
    if not hasattr(os, "setxattr"):
        pytest.skip("needs Linux")
    try:
        os.setxattr(path, ACL, b"\2\0\0\0" + b"".join(struct.pack("<HHi", *each) for each in sorted(entries)))
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        pytest.skip("the file system has no ACLs")


@pytest.mark.parametrize(
    ("tag", "number", "mask", "is_readable"),
    [
        (USER, NOBODY.pw_uid, 4, True),
        (GROUP, NOBODY.pw_gid, 4, True),
        (USER, NOBODY.pw_uid, 1, False),
        (USER, 1, 4, False),
    ],
)
def test_an_acl_counts(machine: Machine, tag: int, number: int, mask: int, is_readable: bool) -> None:
    set_acl(machine.path(KEY), tag, number, mask)
    assert find_wrong(machine, WANTED) == ({} if is_readable else WANTED)


def test_a_replaced_file_keeps_its_acl(machine: Machine) -> None:
    set_acl(machine.path(KEY), USER, NOBODY.pw_uid, 4)
    before = os.getxattr(machine.path(KEY), ACL)
    upload = files.Upload(base64=base64.b64encode(b"new").decode(), mode=0o600, owner="nobody")
    files.install(machine, {KEY: upload})
    assert os.getxattr(machine.path(KEY), ACL) == before


def test_a_supplementary_group_of_the_unit_counts(machine: Machine) -> None:
    machine.path(KEY).chmod(0o640)
    if (group := machine.path(KEY).stat().st_gid) != NOBODY.pw_gid:
        assert find_wrong(machine, WANTED) == WANTED
    assert find_wrong(machine, WANTED, ["no-such-group", str(group)]) == {}
