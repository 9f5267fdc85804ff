"""The machines of the manual's deployment `chat`, with its operator and its users."""

from __future__ import annotations

import itertools
import shutil
import tempfile
from pathlib import Path

from tests.deploy.lab.commands import eventually
from tests.deploy.lab.load import Issuer, Load
from tests.deploy.lab.reader import Reader
from tests.deploy.machines import file_server, site
from tests.deploy.machines.cache import DIST, IMAGE
from tests.deploy.machines.machine import PATIENCE_S, Machine, boot
from tests.deploy.machines.manual import BACKUPS, DEPLOYING, RECOVERY, Operator

WORKSTATION = "10.0.0.100"
NODES = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
GATEWAY, SECOND_GATEWAY = GATEWAYS = ("10.0.2.1", "10.0.2.2")
PAUSE_MAX_S = 5

_USER_IDS = itertools.count(900, -1)


class Deployment:
    """It begins without machines."""

    operator: Operator

    def __init__(self) -> None:
        file_server.erase()
        self.machines: dict[str, Machine] = {}
        self.is_bare = False
        """Whether new machines lack `IMAGE`."""
        self.is_reusable = True
        """A test clears it if it leaves other machines than those of `deploy`."""
        self.mount_points: dict[str, str] = {}
        """Of the file server on the new nodes that do not mount it at /mnt/backups, by their address."""
        self._scratch = Path(tempfile.mkdtemp(dir="/run/terminals"))
        self._scratch.chmod(0o777)
        self._terminal: Reader | None = None

    def add_workstation(self) -> None:
        """Opens a terminal in the operator's private home directory, which has the wheels in `dist`."""
        workstation = self.machines[WORKSTATION] = Machine(WORKSTATION, *self._image())
        boot(workstation)
        file_server.connect(workstation)
        workstation.console(f"groupadd --gid {file_server.GROUP_ID} --users op backups")
        self.hand_over(DIST, "dist")
        login = [*workstation.entering(), "runuser", "--login", "op", "--command", 'exec "$0" "$@"', "--"]
        self._terminal = Reader(Path("/"), self._scratch, login)
        self.operator = Operator(self._terminal)

    def install_on_workstation(self) -> None:
        if self._image():
            self.operator.type(". venv/bin/activate")
        else:
            self.operator.follow(DEPLOYING, "Installation")

    def add_machines(self, *addresses: str) -> None:
        """Boots new machines. Those of nodes mount the file server, and differ in the IDs of new users."""
        new = [Machine(each, *self._image()) for each in addresses]
        self.machines |= {each.address: each for each in new}
        nodes = [each for each in new if each.address not in GATEWAYS]
        for each in nodes:
            each.add_data_disk()
        boot(*new)
        for each in nodes:
            each.console(f"echo SYS_UID_MAX {next(_USER_IDS)} >> /etc/login.defs")
            file_server.connect(each, self.mount_points.get(each.address))
        self._publish_gateways()

    def add_nodes(self, *addresses: str) -> None:
        """Boots new machines, on which a node can use the shared storage from its first start."""
        self.add_machines(*addresses)
        for each in addresses:
            self.machines[each].console("useradd --system --home-dir /var/lib/kvraft kvraft")
        self.share_storage(*addresses)

    def share_storage(self, *addresses: str) -> None:
        """Lets the user `kvraft` of these machines write to the file server, once its node has restarted."""
        for each in addresses:
            steps = self.operator.read(BACKUPS, "Permissions", shell=f"ssh {each} bash")
            steps.through("usermod")
        if file_server.BACKUPS.stat().st_gid != file_server.GROUP_ID:
            steps.finish()

    def lose(self, *addresses: str) -> None:
        for each in addresses:
            self.machines.pop(each).destroy()
        self._publish_gateways()

    def hand_over(self, directory: Path, name: str) -> None:
        """Copies a directory into the operator's home."""
        shutil.copytree(directory, self.file(name))
        self.machines[WORKSTATION].console(f"chown -R op: ~op/{name}")

    def file(self, name: str) -> Path:
        """Returns a file in the operator's home."""
        workstation = self.machines[WORKSTATION]
        return workstation.path(f"{workstation.console('echo ~op').strip()}/{name}")

    def issuer(self) -> Issuer:
        return Issuer(
            "chat-login", Path(shutil.copy(self.file("chat/service/issuer-key.pem"), self._scratch)), "1"
        )

    def load(self) -> Load:
        return Load(self.issuer(), ca_file=self.file("chat/gateway/ca.pem"))

    def starts(self, *addresses: str) -> list[str]:
        """Returns values that change whenever a unit of these machines starts."""
        script = "systemctl show --value --property=InvocationID 'kvraft*.service'"
        return [self.machines[each].console(script) for each in addresses]

    def read_only(self, address: str, *directories: str) -> list[str]:
        """Returns the directories to which not even root could write in the sandbox of a machine's node."""
        entering = "nsenter --mount --target=$(systemctl show --value --property=MainPID kvraft)"
        script = 'for each; do test -w "$each" || echo "$each"; done'
        return (
            self.machines[address].console(f"{entering} sh -c '{script}' - {' '.join(directories)}").split()
        )

    def await_node(self, address: str) -> None:
        """Waits until it has started and caught up."""
        ready = f"curl --silent --fail http://{address}:9601/readyz"
        eventually(lambda: self.operator.check(ready), PATIENCE_S)

    def await_no_alarm(self) -> None:
        eventually(lambda: self.operator.check("kvctl status --check --all-cells"), PATIENCE_S)

    def await_restored_nodes(self) -> None:
        self.operator.quote(RECOVERY, "Verification", "kvraft apply")

    def verify(self, load: Load) -> None:
        """The cluster passes the manual's checks, and has everything that a stopped load has sent."""
        printed = self.operator.follow(RECOVERY, "Verification")
        assert "the cluster is available" in printed
        assert "no violations" in printed
        load.verify_stored()
        print(f"=== all {load.ledger.acknowledged} acknowledged messages are stored", flush=True)

    def diagnosis(self) -> str:
        script = "systemctl --failed --no-legend; journalctl --quiet --lines=30 --unit 'kvraft*'"
        running = (each for each in self.machines.values() if each.is_on and each.address != WORKSTATION)
        return "\n".join(f"--- {each.address}\n{each.console(script, check=False)}" for each in running)

    def destroy(self) -> None:
        if self._terminal:
            self._terminal.close()
        self.lose(*self.machines)

    def save_image(self) -> None:
        """Keeps the installed software for later machines, unless they have it."""
        if not IMAGE.exists():
            self.machines[GATEWAY].copy_out("/opt/kvraft-builds", site.STATE / "image")
            self.machines[WORKSTATION].copy_out("~op/venv", site.STATE / "image")
            (site.STATE / "image").rename(IMAGE)

    def _publish_gateways(self) -> None:
        site.resolve_gateways_to(*(each for each in GATEWAYS if each in self.machines))

    def _image(self) -> list[Path]:
        return [IMAGE] if IMAGE.exists() and not self.is_bare else []


def deploy(deployment: Deployment, flags: str = "") -> None:
    """Follows deploying.md on machines whose storage is ready. `flags` are further ones for `kvraft init`."""
    deployment.add_workstation()
    deployment.add_nodes(*NODES)
    deployment.add_machines(GATEWAY)
    deployment.install_on_workstation()
    deployment.operator.follow(DEPLOYING, "Three machines", {"--gateway": f"{flags} --gateway".strip()})
    deployment.operator.quote(DEPLOYING, "Using kvctl", ". chat/admin/env")
    deployment.save_image()
