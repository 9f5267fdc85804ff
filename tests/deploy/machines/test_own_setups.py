"""Deployments that differ from deploying.md are taken over and restored."""

from __future__ import annotations

import kvraft
from tests.deploy.lab.commands import run
from tests.deploy.lab.load import Load
from tests.deploy.lab.preparation import SYSTEM_PATH
from tests.deploy.machines import file_server
from tests.deploy.machines.cache import RELEASE
from tests.deploy.machines.deployment import GATEWAY, NODES, Deployment
from tests.deploy.machines.manual import DEPLOYING
from tests.deploy.machines.prepare import LAST_RELEASE, RELEASED_GUIDE
from tests.deploy.machines.restoring import archived_moment
from tests.deploy.machines.test_upgrades import install_last_release, running_versions
from tests.unit.commands.apply.test_environment import ACCEPTED

UNCHANGED = "... Nothing to change."


def restore(deployment: Deployment, load: Load) -> None:
    """Undoes a write, and checks the data and the tokens."""
    operator, moment = deployment.operator, archived_moment(deployment)
    operator.type("cp chat/admin/token earlier.token")
    operator.type(f"kvraft init chat --restore {moment}")
    operator.type("kvctl health --wait --timeout 60")
    operator.type(f"kvctl get after-{moment} # exit code 1")
    operator.type("cmp earlier.token $(ls chat/admin/token.replaced-* | tail -n 1)")
    assert "CREDENTIALS_INVALID" in operator.refusal("kvctl --token-file earlier.token get greeting")
    deployment.await_no_alarm()
    load.verify_stored()


def install_by_scripts(deployment: Deployment) -> None:
    """Follows the alternative that the last release's `kvraft init` prints. A link leads the storage of one
    node into /usr, for which its script edits the unit."""
    deployment.mount_points = {NODES[0]: "/usr/nas"}
    install_last_release(deployment, GATEWAY)
    first, *others = (deployment.machines[each] for each in (*NODES, GATEWAY))
    (wheel,) = (RELEASE / "dist").iterdir()
    first.path(f"/root/{wheel.name}").write_bytes(wheel.read_bytes())
    first.console("apt-get install -qq python3-venv; python3 -m venv /opt/kvraft")
    first.console(f"/opt/kvraft/bin/pip install --quiet '/root/{wheel.name}[gateway]'")
    for each in others:
        run("env", f"PATH={SYSTEM_PATH}", "cp", "-a", first.path("/opt/kvraft"), each.path("/opt"))
    for each in (first, *others):
        each.console("ln -s /opt/kvraft/bin/kvraft /opt/kvraft/bin/kvctl /usr/local/bin/")
    operator = deployment.operator
    operator.read(RELEASED_GUIDE, "Three machines").before("kvraft apply")
    for name, address in zip(("node1", "node2", "node3", "gateway"), (*NODES, GATEWAY), strict=True):
        operator.type(f"chat/{name}/install.sh {address}")
    operator.type(". chat/admin/env")
    for each in NODES:
        deployment.await_node(each)


def test_a_deployment_of_the_shell_scripts_is_restored_and_taken_over(empty: Deployment) -> None:
    empty.is_reusable = False
    install_by_scripts(empty)
    operator = empty.operator
    empty.install_on_workstation()
    with empty.load() as load:
        load.stop()
        restore(empty, load)
        assert running_versions(empty) == {LAST_RELEASE}

        load.start()
        with load.phase("the takeover"):  # it restarts the only gateway
            operator.type("kvraft apply chat --wheels dist")
        assert running_versions(empty) == {kvraft.__version__}
        assert empty.read_only(NODES[0], "/mnt/backups", "/etc/kvraft", "/usr") == ["/etc/kvraft"]
        operator.type(". chat/admin/env")
        operator.type("kvctl upgrade finalize")
        load.stop()
        restore(empty, load)
        operator.type("kvraft apply chat", UNCHANGED)
        empty.verify(load)


def test_nodes_with_their_own_data_directories_and_groups_are_restored(empty: Deployment) -> None:
    empty.is_reusable = False
    empty.add_workstation()
    empty.add_machines(*NODES, GATEWAY)
    for each in NODES:  # the user `kvraft` is no member, so only its unit can write
        empty.machines[each].console(f"groupadd --gid {file_server.GROUP_ID} backups")
    empty.machines[NODES[0]].console("chgrp backups /mnt/backups; chmod 2770 /mnt/backups")
    empty.install_on_workstation()
    operator = empty.operator
    steps = operator.read(DEPLOYING, "Three machines")
    steps.before("kvraft apply")
    operator.type("sed -i 's|^User=.*|&\\nSupplementaryGroups=backups|' chat/node*/kvraft.service")
    operator.type("sed -i s,/var/lib/kvraft,/srv/kvraft, chat/node1/kvraft.toml")
    operator.type("echo KVRAFT_DATA_DIR=/var/lib/chat >> chat/node2/node.env")
    assert "backups will fail" not in steps.finish()
    operator.type(". chat/admin/env")
    with empty.load() as load:
        load.stop()
        restore(empty, load)
        operator.type("kvraft apply chat", UNCHANGED)
        empty.verify(load)
    for address, directory in zip(NODES, ("/srv/kvraft", "/var/lib/chat", "/var/lib/kvraft"), strict=True):
        empty.machines[address].console(f"ls {directory}/replaced-*/log")

    # A key that root shares with the group is left alone, and the node gets the variables as they were read.
    machine = empty.machines[NODES[2]]
    machine.console("chown root:backups /etc/kvraft/backup.key; chmod 640 /etc/kvraft/backup.key")
    operator.type("kvraft apply chat", UNCHANGED)
    expected = {f"V{number}": value for number, value in enumerate(ACCEPTED.values())}
    texts = (text.replace("A", f"V{number}") for number, text in enumerate(ACCEPTED))
    machine.path("/etc/kvraft/media.env").write_bytes("\n".join(texts).encode())
    machine.console("systemctl restart kvraft")
    script = "cat /proc/$(systemctl show --value --property=MainPID kvraft)/environ"
    found = dict(each.split("=", 1) for each in machine.console(script).split("\0") if each.startswith("V"))
    assert found == expected
    operator.type("kvraft apply chat", UNCHANGED)
