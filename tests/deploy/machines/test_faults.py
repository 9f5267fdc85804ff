"""Faults that the machines must survive without an operator, under a checked load."""

from __future__ import annotations

from tests.deploy.lab.commands import eventually
from tests.deploy.machines import file_server
from tests.deploy.machines.deployment import GATEWAY, NODES, PAUSE_MAX_S, Deployment
from tests.deploy.machines.machine import PATIENCE_S, boot


def await_storage_alarm(deployment: Deployment) -> None:
    eventually(lambda: "/mnt/backups" in deployment.operator.refusal("kvctl status --check"), PATIENCE_S)


def test_reboots_and_a_power_cut_lose_nothing(deployment: Deployment) -> None:
    with deployment.load() as load:
        with load.phase("a reboot of each node", PAUSE_MAX_S):
            for each in NODES:
                deployment.machines[each].shut_down()
                boot(deployment.machines[each])
                deployment.await_node(each)
        with load.phase("a power cut of all machines"):
            machines = [deployment.machines[each] for each in (*NODES, GATEWAY)]
            for each in machines:
                each.cut_power()
            boot(*machines)
        load.stop()
        deployment.await_no_alarm()
        deployment.verify(load)


def test_a_missing_mount_raises_an_alarm_and_fills_no_root_disk(deployment: Deployment) -> None:
    machine = deployment.machines[NODES[0]]
    with deployment.load() as load:
        with load.phase("a boot without the file server", PAUSE_MAX_S), file_server.refusing_mounts():
            machine.shut_down()
            boot(machine)
            deployment.await_node(machine.address)
            deployment.operator.type("kvctl member lead 1")  # the leader writes the archive
            await_storage_alarm(deployment)
        assert machine.console("mountpoint /mnt/backups || ls -A /mnt/backups") == (
            "/mnt/backups is not a mountpoint\n"
        )
        started = deployment.starts(machine.address)
        deployment.operator.type(f"ssh {machine.address} sudo systemctl start /mnt/backups")
        deployment.await_no_alarm()
        assert deployment.starts(machine.address) == started
        load.stop()
        load.verify_stored()


def test_nodes_stop_start_and_boot_while_their_mount_hangs(deployment: Deployment) -> None:
    operator, machines = deployment.operator, [deployment.machines[each] for each in NODES]
    with deployment.load() as load:
        with file_server.hanging_amid_a_request(*machines):
            with load.phase("a hung file server, and a change of all nodes", PAUSE_MAX_S):
                await_storage_alarm(deployment)
                operator.type("echo '# changed while the storage hangs' | tee -a chat/node*/kvraft.toml")
                assert "/mnt/backups" in operator.type("kvraft apply chat")
                journals = (each.console("journalctl --unit kvraft --output cat") for each in machines)
                assert any("still around after final SIGKILL" in each for each in journals)
            with load.phase("a power cut of two nodes with a hung file server"):
                for each in machines[:2]:
                    each.cut_power()
                boot(*machines[:2])
        deployment.await_no_alarm()
        load.stop()
        deployment.verify(load)


def test_the_watchdog_restarts_a_stopped_gateway_and_push_worker(deployment: Deployment) -> None:
    operator, machine = deployment.operator, deployment.machines[GATEWAY]
    operator.type(f"kvraft init chat --add push {GATEWAY}")
    operator.type("kvraft apply chat")
    units = "kvraft-gateway kvraft-push"

    def have_restarted() -> bool:
        restarts = machine.console(
            f"systemctl is-active --quiet {units}; systemctl show -P NRestarts {units}"
        )
        return restarts.split() == ["1", "1"]

    with deployment.load() as load:
        with load.phase("a stopped gateway"):
            machine.console(f"systemctl kill --signal=STOP {units}")
            eventually(have_restarted, PATIENCE_S)
        load.stop()
        load.verify_stored()
    operator.type("kvraft apply chat push --uninstall")
    operator.type("rm -r chat/push")
