"""Audit entries for calls that operate the cluster or read all of its data, written before they execute."""

from __future__ import annotations

import structlog
from google.protobuf import text_format
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.internal.v1 import command_pb2
from kvraft.node.connection_limits import DEADLINE
from kvraft.node.serving import Serving

SUBJECT_BYTES_MAX = 200
"""The length to which the text of a request is truncated in its audit entry."""

_log = structlog.get_logger(__name__)


class Auditor:
    """Records the audited operations of one node."""

    def __init__(self, node: Serving) -> None:
        self._node = node

    async def __call__(self, operation: Operation, request: Message) -> None:
        """Writes an audit entry. If the cluster cannot write, the operation is only logged and still
        proceeds, because it may be what repairs the cluster."""
        asked = text_format.MessageToString(request, as_one_line=True)
        subject = f"{operation.name} {asked}".rstrip().encode()[:SUBJECT_BYTES_MAX].decode(errors="ignore")
        command = command_pb2.Command(user_data={"record_operation": {"subject": subject}})
        deadline = DEADLINE.set((None, 0))  # the operation would proceed after a refusal
        try:
            await self._node.write(command.SerializeToString(), grows_state=False)
        except RequestError as error:
            _log.warning("audit record not written", asked=subject, reason=error.reason.name)
        finally:
            DEADLINE.reset(deadline)
