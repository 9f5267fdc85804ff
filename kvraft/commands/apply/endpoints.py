"""Makes the endpoints of gateways and push workers follow the nodes that have a subdirectory."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import tomlkit

from kvraft.api import text_files
from kvraft.commands.init.deployment import Node


def updated(config: str, nodes: Sequence[Node], known: Collection[str]) -> str:
    """Returns a TOML file without the former nodes, and with all of cell 0 and of any other cell in its list.

    `known` are the addresses of all current and former nodes. Other entries, such as a load balancer, stay,
    and a list that names no node is not changed.
    """
    document = tomlkit.parse(config)
    value = document.unwrap().get("endpoints", "")
    entries = list(map(str, value)) if isinstance(value, list) else text_files.split_list(str(value))
    listed = set(map(_address_of, entries))
    if listed.isdisjoint(known):
        return config
    current = {str(each.address): each.cell for each in nodes}
    cells = {0, *(cell for address, cell in current.items() if address in listed)}
    wanted = [each for each in entries if _address_of(each) in current or _address_of(each) not in known]
    wanted += [address for address, cell in current.items() if cell in cells and address not in listed]
    if wanted == entries:
        return config
    document["endpoints"] = wanted if isinstance(value, list) else ",".join(wanted)
    return tomlkit.dumps(document)


def _address_of(endpoint: str) -> str:
    """Returns the form in which endpoints are compared."""
    return endpoint.removeprefix("https://").removesuffix("/").lower()
