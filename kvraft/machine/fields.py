"""The numbers of protobuf fields, for code that uses `kvraft.api.protowire`.

A name consists of the message and the field, as in `Effect_Enqueue_due_ms`. `fields.pxd` has those in use as
C constants. `make protos` generates it, and must run after a name is used for the first time.
"""

from typing import TYPE_CHECKING, Any

from google.protobuf import timestamp_pb2

from kvraft.internal.v1 import cell_pb2, command_pb2, raft_pb2
from kvraft.v1 import (
    common_pb2,
    device_pb2,
    gateway_pb2,
    history_pb2,
    kv_pb2,
    message_pb2,
    pipeline_pb2,
    session_pb2,
    user_data_pb2,
)

if TYPE_CHECKING:

    def __getattr__(name: str) -> int: ...


def _define(messages: Any, outer: str = "") -> None:
    for message in messages.values():
        for field in message.fields:
            name = f"{outer}{message.name}_{field.name}"
            assert name not in globals(), f"two messages define {name}"
            globals()[name] = field.number
        _define(message.nested_types_by_name, f"{outer}{message.name}_")


_PUBLIC = (common_pb2, device_pb2, gateway_pb2, history_pb2, kv_pb2, message_pb2, pipeline_pb2, user_data_pb2)
for _module in (*_PUBLIC, session_pb2, cell_pb2, command_pb2, raft_pb2, timestamp_pb2):
    _define(_module.DESCRIPTOR.message_types_by_name)
