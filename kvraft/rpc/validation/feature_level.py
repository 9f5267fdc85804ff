"""What depends on the feature level: request fields and the lifetime policy. The gate checks operations."""

from __future__ import annotations

from kvraft.machine import features
from kvraft.machine.users.core import policy
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.rpc.admission.calls import CALL
from kvraft.v1.admin_pb2 import LifetimePolicy

SHORT_DEVICE_ID_BYTES_MAX = 32


def has(level: int) -> bool:
    """Returns whether `require` accepts this level."""
    call = CALL.get(None)
    return call is None or call.level() >= level


def require(level: int, option: str = "") -> None:
    """Raises RequestError if the cluster is below this level. `option` names what needs it."""
    call = CALL.get(None)  # None for a forwarded command, which its first node has checked
    if call is not None and call.level() < level:
        raise levels.too_low(level, call.level(), option)


def require_for_device(device_id: str) -> None:
    """Raises RequestError if a node of an earlier release could not address this device."""
    if len(device_id.encode()) > SHORT_DEVICE_ID_BYTES_MAX:
        require(features.LONG_DEVICE_IDS, f"a device ID of more than {SHORT_DEVICE_ID_BYTES_MAX} bytes")


def lifetime_policy(node: Serving) -> LifetimePolicy:
    """Returns the policy in effect. A cluster that has not recorded a level yet is new."""
    return policy.of(node.state, node.feature_level if node.members.level else features.LATEST)
