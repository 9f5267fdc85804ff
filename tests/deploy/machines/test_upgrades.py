"""upgrades.md as written, on a deployment that followed the last release's own manual."""

from __future__ import annotations

import kvraft
from tests.deploy.machines import file_server
from tests.deploy.machines.cache import RELEASE
from tests.deploy.machines.deployment import GATEWAY, GATEWAYS, NODES, PAUSE_MAX_S, SECOND_GATEWAY, Deployment
from tests.deploy.machines.machine import PATIENCE_S
from tests.deploy.machines.manual import UPGRADES
from tests.deploy.machines.prepare import LAST_RELEASE, RELEASED_GUIDE

LAST_DIST = f"dist-{LAST_RELEASE}"


def install_last_release(deployment: Deployment, *gateways: str) -> None:
    """Boots the machines, and installs it on the workstation."""
    deployment.add_workstation()
    deployment.hand_over(RELEASE / "dist", LAST_DIST)
    deployment.add_nodes(*NODES)
    deployment.add_machines(*gateways)
    own_environment = {"venv venv": "venv released", "venv/bin": "released/bin", "dist/": f"{LAST_DIST}/"}
    deployment.operator.follow(RELEASED_GUIDE, "Installation", own_environment)


def deploy_last_release(deployment: Deployment) -> None:
    """It has two gateways, because the restart of a single one cannot be rolling. On two nodes, a link leads
    the storage into a directory that the unit would make read-only."""
    deployment.mount_points = {NODES[0]: "/usr/nas", NODES[1]: "/var/lib/nas"}
    install_last_release(deployment, *GATEWAYS)
    operator = deployment.operator
    operator.follow(RELEASED_GUIDE, "Three machines", {"--wheels dist": f"--wheels {LAST_DIST}"})
    operator.type(f"kvraft init chat --add gateway {SECOND_GATEWAY}")
    operator.type(f"echo {GATEWAY} > chat/gateway/host")
    operator.type("kvraft apply chat")
    operator.type(". chat/admin/env")


def running_versions(deployment: Deployment) -> set[str]:
    """Asks the environment of each unit's main process."""
    script = """
        pid=$(systemctl show --value --property=MainPID 'kvraft*.service')
        $(cut -z -d '' -f 1 /proc/$pid/cmdline | head -z -n 1 | tr -d '\\0') -m kvraft --version
    """
    return {
        deployment.machines[each].console(script).split()[1]
        for each in (*NODES, *GATEWAYS)
        if each in deployment.machines
    }


def test_an_upgrade_and_a_rollback_lose_nothing_and_pause_briefly(empty: Deployment) -> None:
    empty.is_reusable = False
    deploy_last_release(empty)
    operator = empty.operator
    with empty.load() as load:
        steps = operator.read(UPGRADES, "Rolling upgrade")
        steps.before("pip install")
        empty.install_on_workstation()
        with load.phase(f"the upgrade from {LAST_RELEASE}", PAUSE_MAX_S):
            steps.through("--dry-run")
            assert running_versions(empty) == {LAST_RELEASE}
            steps.before("finalize")
        assert running_versions(empty) == {kvraft.__version__}
        read_only = [
            empty.read_only(each, "/mnt/backups", "/etc/kvraft", "/usr", "/var/lib") for each in NODES
        ]
        assert read_only == [
            ["/etc/kvraft", "/var/lib"],
            ["/etc/kvraft", "/usr"],
            ["/etc/kvraft", "/usr", "/var/lib"],
        ]
        with load.phase("the rollback", PAUSE_MAX_S):
            operator.follow(UPGRADES, "Rollback")
        assert running_versions(empty) == {LAST_RELEASE}
        with load.phase("the second upgrade, and its finalization", PAUSE_MAX_S):
            assert "installing" not in operator.type("kvraft apply chat --wheels dist")
            steps.finish()
        started = empty.starts(*NODES, *GATEWAYS)
        operator.type(f"kvraft apply chat --wheels dist-{LAST_RELEASE} # exit code 2")
        operator.type("kvraft apply chat", "... Nothing to change.")
        assert empty.starts(*NODES, *GATEWAYS) == started
        linked = [empty.machines[each] for each in empty.mount_points]
        with load.phase("starts with hung storage in /usr and /var/lib", PAUSE_MAX_S):
            for each in linked:
                each.console("systemctl stop kvraft")
                with file_server.hanging(each):
                    each.console(f"timeout {PATIENCE_S} systemctl start kvraft")
                    empty.await_node(each.address)
        load.stop()
        empty.await_no_alarm()
        empty.verify(load)
    operator.type("kvctl policy set legacy")
    operator.follow(UPGRADES, "Lifetime policy")
