"""Access that an operator has granted with an ACL or with `SupplementaryGroups=`."""

from __future__ import annotations

import base64
import errno
import os
import struct
from pathlib import Path

import pytest

from kvraft.commands.apply.agent import files
from kvraft.commands.apply.agent.system import System
from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.test_changes import HOOK, SECRET
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation

KEY = "/etc/kvraft/backup.key"
ACL = "system.posix_acl_access"
OWNER, USER, OWNING_GROUP, MASK, OTHERS = 1, 2, 4, 16, 32


@pytest.mark.skipif(not hasattr(os, "setxattr"), reason="needs Linux")
def test_a_replaced_file_keeps_its_acl(tmp_path: Path) -> None:
    machine = System(tmp_path)
    machine.path(KEY).parent.mkdir(parents=True)
    machine.path(KEY).touch(0o600)
    entries = [(OWNER, 6, -1), (USER, 4, os.getuid()), (OWNING_GROUP, 0, -1), (MASK, 4, -1), (OTHERS, 0, -1)]
    try:
        os.setxattr(
            machine.path(KEY), ACL, b"\2\0\0\0" + b"".join(struct.pack("<HHi", *it) for it in entries)
        )
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        pytest.skip("the file system has no ACLs")
    before = os.getxattr(machine.path(KEY), ACL)
    upload = files.Upload(base64=base64.b64encode(b"new").decode(), mode=0o600, owner="nobody")
    files.install(machine, {KEY: upload})
    assert os.getxattr(machine.path(KEY), ACL) == before


def test_a_key_may_belong_to_a_group_of_the_unit(installed: Workstation, network: Network) -> None:
    machine = network[NODES[0]]
    (key := machine.path(KEY)).chmod(0o640)
    machine.other_owners[key], machine.groups[key] = "root", "keys"
    assert f"would repair the owner or mode of {KEY}" in installed.apply("--dry-run")
    machine.add_drop_in("SupplementaryGroups=keys")
    assert installed.apply() == "Nothing to change.\n"


def test_a_gateway_may_read_a_file_through_a_group_of_its_unit(
    installed: Workstation, network: Network
) -> None:
    machine = network[GATEWAY]
    (secret := machine.path("/etc/kvraft/hook.secret")).write_text(SECRET)
    secret.chmod(0o640)
    machine.other_owners[secret], machine.groups[secret] = "root", "keys"
    installed.append("gateway/gateway.toml", HOOK.format("/etc/kvraft"))
    machine.add_drop_in("SupplementaryGroups=keys")
    installed.apply()
    assert network.starts == [GATEWAY]


def test_backups_may_be_writable_through_a_group_of_the_unit(new: Workstation, network: Network) -> None:
    for host in NODES:
        (backups := network[host].path("/mnt/backups")).mkdir(parents=True)
        backups.chmod(0o770)
        network[host].other_owners[backups], network[host].groups[backups] = "root", "backups"
    new.edit("node1/kvraft.service", "UMask=", "SupplementaryGroups=backups\nUMask=")
    output = new.apply("node1", "node2", "node3", "--wheels", new.wheels())
    warned = [each.split()[0] for each in output.splitlines() if "can write to /mnt/backups" in each]
    assert warned == ["node2", "node3"]
