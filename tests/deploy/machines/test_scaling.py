"""A deployment with a media store grows to two cells, is restored, shrinks and is uninstalled."""

from __future__ import annotations

from tests.deploy.lab.load import Load
from tests.deploy.machines.deployment import GATEWAYS, NODES, PAUSE_MAX_S, SECOND_GATEWAY, Deployment, deploy
from tests.deploy.machines.manual import CHANGING, RESTORING
from tests.deploy.machines.restoring import A_TIME, archived_moment

NEW_NODE = "10.0.0.4"
CELL = ("10.0.1.1", "10.0.1.2", "10.0.1.3")
RESTORE = "Restore to a point in time"


def grow(deployment: Deployment, load: Load) -> None:
    deployment.add_nodes(NEW_NODE, *CELL)
    deployment.add_machines(SECOND_GATEWAY)
    with load.phase("adding a node, a gateway and a cell"):  # it restarts the only gateway
        deployment.operator.follow(CHANGING, "Adding a node, a cell or a gateway")
    with load.phase("moving shards", PAUSE_MAX_S):
        deployment.operator.type("kvctl shard move 0-511 --to 1")


def restore_one_cell(deployment: Deployment, load: Load) -> None:
    archived_moment(deployment)
    deployment.operator.follow(RESTORING, "Restore one cell")
    deployment.await_restored_nodes()
    deployment.verify(load)


def restore_all_cells(deployment: Deployment, load: Load) -> None:
    operator = deployment.operator
    moment = archived_moment(deployment)
    operator.read(RESTORING, RESTORE, {A_TIME: moment, "0,1,2": "0,1"}).before("scp")
    deployment.await_restored_nodes()
    operator.type(f"kvctl get after-{moment} # exit code 1")
    deployment.verify(load)
    operator.quote(RESTORING, RESTORE, "--delete-unknown")


def rehearse(deployment: Deployment) -> None:
    operator = deployment.operator
    operator.type("kvctl put greeting hello")
    archived_moment(deployment)
    operator.type("cp chat/backup.key .")
    operator.follow(RESTORING, "Rehearsal or lost site")
    assert "no violations" in operator.quote(RESTORING, "Rehearsal or lost site", "kvctl check")
    operator.type("kvctl get greeting", "hello")
    operator.type("kill $(jobs -p); wait; rm -r rehearsal; . chat/admin/env")


def shrink(deployment: Deployment, load: Load) -> None:
    load.start()
    with load.phase("removing a node", PAUSE_MAX_S):
        deployment.operator.follow(CHANGING, "Removing a node")
    load.stop()
    deployment.operator.type(". chat/admin/env")
    assert NODES[0] not in deployment.operator.type("echo $KVRAFT_ENDPOINTS")
    deployment.verify(load)


def uninstall(deployment: Deployment) -> None:
    def leftovers(address: str) -> list[str]:
        paths = "/etc/systemd/system/kvraft* /opt/kvraft* /usr/local/bin/* /var/lib/kvraft/state"
        script = f"(find /etc/kvraft; ls -d {paths}) 2> /dev/null; pgrep --list-full kvraft"
        return deployment.machines[address].console(f"set +e; {script}", check=False).split()

    nodes = (*NODES[1:], NEW_NODE, *CELL)
    steps = deployment.operator.read(CHANGING, "Uninstalling")
    steps.before("--delete-data")
    record = ["/etc/kvraft", "/etc/kvraft/applied", "/etc/kvraft/applied/kvraft.service.json"]
    assert [leftovers(each) for each in nodes] == [[*record, "/var/lib/kvraft/state"]] * len(nodes)
    steps.finish()
    assert [path for each in (NODES[0], *nodes, *GATEWAYS) for path in leftovers(each)] == []


def test_two_cells_from_their_growth_to_their_removal(empty: Deployment) -> None:
    empty.is_reusable = False
    deploy(empty, "--media-store /mnt/backups/media")
    with empty.load() as load:
        grow(empty, load)
        load.stop()
        restore_one_cell(empty, load)
        restore_all_cells(empty, load)
        rehearse(empty)
        shrink(empty, load)
    uninstall(empty)
