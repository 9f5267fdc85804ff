"""`kvraft apply` deletes the initial auth once it is used, so that an empty start revives no token."""

from __future__ import annotations

from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.workstation import NODES, Workstation


def copies(station: Workstation, network: Network) -> int:
    installed = [network[each].path("/etc/kvraft/initial-auth.json") for each in NODES]
    return sum(each.exists() for each in installed) + len(list(station.chat.rglob("initial-auth.json")))


def test_no_copy_outlasts_the_first_start(installed: Workstation, network: Network) -> None:
    assert copies(installed, network) == 0
    assert (installed.apply(), network.starts) == ("Nothing to change.\n", [])


def test_it_stays_until_auth_is_enabled(new: Workstation, network: Network) -> None:
    network.is_auth_enabled = False
    new.apply("--wheels", new.wheels(), "node1", "node2", "node3")
    assert copies(new, network) == 6
    network.is_auth_enabled = True
    network.starts.clear()
    assert "would delete the used" in new.apply("node1", "node2", "node3", "--dry-run")
    assert copies(new, network) == 6
    new.apply("node1", "node2", "node3")
    assert (copies(new, network), network.starts) == (0, [])
