"""The pages on recovery as written, on one cell with data disks. test_scaling.py has several cells."""

from __future__ import annotations

from tests.deploy.lab.commands import eventually
from tests.deploy.machines import file_server
from tests.deploy.machines.deployment import GATEWAY, NODES, PAUSE_MAX_S, Deployment
from tests.deploy.machines.machine import PATIENCE_S, boot
from tests.deploy.machines.manual import RECOVERY, RESTORING
from tests.deploy.machines.restoring import A_TIME, archived_moment

A_BACKUP = "/mnt/backups/chat-20261220T031500Z.kvraft"
REPLACEMENTS = ("10.0.0.4", "10.0.0.5")


def move_all_data_aside(deployment: Deployment, name: str) -> None:
    for each in NODES:
        deployment.operator.follow(RECOVERY, "Moving data aside", {"10.0.0.2": each, "replaced-old": name})


def start(deployment: Deployment, *addresses: str) -> None:
    for each in addresses:
        deployment.operator.type(f"ssh {each} sudo systemctl start --no-block kvraft")


def reseed(deployment: Deployment) -> None:
    """Follows the page, which repeats the comparison until the node has caught up."""
    steps = deployment.operator.read(RECOVERY, "Reseeding")
    steps.before("log verify")
    eventually(lambda: deployment.operator.check("kvctl log verify | grep 'states are equal'"), PATIENCE_S)
    steps.finish()


def replace_the_token(deployment: Deployment) -> None:
    deployment.await_restored_nodes()
    assert "CREDENTIALS_INVALID" in deployment.operator.refusal("kvctl status --check")
    deployment.operator.read(RECOVERY, "Lost tokens").through("token list")
    deployment.operator.type("mv root.token chat/admin/token")


def test_a_failed_node_is_started_and_reseeded(deployment: Deployment) -> None:
    operator, machine = deployment.operator, deployment.machines[NODES[1]]
    operator.quote(RECOVERY, "Restore and recovery", ". chat/admin/env")
    operator.follow(RECOVERY, "Restore and recovery")
    with deployment.load() as load:
        with load.phase("a stopped node", PAUSE_MAX_S):
            machine.console("systemctl stop kvraft")
            operator.quote(RECOVERY, "Failed node", "kvraft apply")
        with load.phase("reseeding on the same disk", PAUSE_MAX_S):
            operator.follow(RECOVERY, "Moving data aside")
            reseed(deployment)
        with load.phase("reseeding on a new disk", PAUSE_MAX_S):
            machine.shut_down()
            machine.add_data_disk()
            boot(machine)
            operator.read(RECOVERY, "Moving data aside").through("systemctl stop")
            reseed(deployment)
        operator.quote(RECOVERY, "Detection", "kvctl scrub")
        load.stop()
        deployment.verify(load)


def test_a_restore_replaces_all_machines(deployment: Deployment) -> None:
    operator = deployment.operator
    with deployment.load() as load:
        load.stop()
        archived_moment(deployment)
        deployment.lose(*NODES, GATEWAY)
        for each in (*NODES, "chat.example.org"):
            operator.quote(RESTORING, "Restore to a point in time", "ssh-keygen", {"HOST": each})
        deployment.add_nodes(*NODES)
        deployment.add_machines(GATEWAY)
        operator.quote(RESTORING, "Restore to a point in time", "--no-start")
        steps = operator.read(RESTORING, "Restore to a point in time", {A_TIME: "latest"})
        steps.skip("cell rejoin")
        steps.skip("media adopt")
        steps.before("scp")
        deployment.await_restored_nodes()
        deployment.verify(load)
        load.start()
        load.stop()


def test_a_backup_and_the_archive_are_restored_by_hand(deployment: Deployment) -> None:
    operator = deployment.operator
    with deployment.load() as load:
        load.stop()
        operator.type("kvctl backup create /mnt/backups/monday.kvraft")
        operator.type("kvctl audit export -f /mnt/backups/erasures.jsonl")
        operator.type("kvctl put mistake made")
        move_all_data_aside(deployment, "replaced-first")
        steps = operator.read(RESTORING, "Restore a backup", shell=f"ssh {NODES[0]} sudo bash")
        steps.before("systemctl start")
        start(deployment, *NODES[1:])
        steps.finish()
        replace_the_token(deployment)
        operator.type("kvctl get mistake # exit code 1")
        deployment.verify(load)

        load.start()
        load.stop()
        moment = archived_moment(deployment)
        move_all_data_aside(deployment, "replaced-second")
        as_kvraft = {"kvraft restore": f"ssh {NODES[0]} sudo -u kvraft kvraft restore", "TIME": moment}
        operator.quote(RESTORING, "Restore by hand", "--until", as_kvraft)
        start(deployment, *NODES)
        replace_the_token(deployment)
        operator.type(f"kvctl get after-{moment} # exit code 1")
        deployment.verify(load)


def test_a_scheduled_backup_is_restored(deployment: Deployment) -> None:
    backups = eventually(lambda: sorted(file_server.BACKUPS.glob("chat-*.kvraft")), PATIENCE_S)
    eventually((file_server.BACKUPS / "chat-erasures.jsonl").exists, PATIENCE_S)
    deployment.operator.type("kvctl put later write")
    latest = {A_BACKUP: f"/mnt/backups/{backups[-1].name}"}
    deployment.operator.quote(RESTORING, "Restore a backup", "--restore", latest)
    deployment.await_restored_nodes()
    deployment.operator.follow(RECOVERY, "Verification")
    deployment.operator.type("kvctl get later # exit code 1")


def test_a_survivor_recovers_and_its_replacements_outlive_it(deployment: Deployment) -> None:
    deployment.is_reusable = False
    operator = deployment.operator
    with deployment.load() as load:
        operator.type("kvctl put greeting hello")
        load.stop()
        deployment.await_no_alarm()
        deployment.lose(NODES[0])
        operator.quote(RECOVERY, "Quorum loss", "systemctl disable", {"HOST": NODES[2]})
        assert "greeting" in operator.quote(RECOVERY, "Quorum loss", "kvctl export")
        deployment.add_nodes(*REPLACEMENTS)
        steps = operator.read(RECOVERY, "Quorum loss")
        steps.through("kvraft recover", answer="acknowledged writes may be lost")
        steps.before("until kvctl")
        operator.type(". chat/admin/env")
        deployment.verify(load)

        load.start()
        deployment.await_no_alarm()
        with load.phase("the loss of the last original node"):
            deployment.lose(NODES[1])
        load.stop()
        load.verify_stored()
