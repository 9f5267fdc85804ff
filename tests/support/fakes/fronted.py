"""Whether tests of the services reach these through a gateway: `tests/cluster/gateway/test_front.py` runs
them so."""

from __future__ import annotations

import os
from collections.abc import Mapping

NODE_PORT, FRONT = "KVRAFT_TESTS_NODE_PORT", "KVRAFT_TESTS_FRONT"


def node_address(environment: Mapping[str, str] = os.environ) -> str:
    """Where a service is to be, of which a test needs one at a time."""
    return f"127.0.0.1:{environment.get(NODE_PORT, '0')}"


def reached_at(address: str) -> str:
    """Where clients reach it."""
    return os.environ.get(FRONT, address)
