"""Who has asked for what operates the cluster, or reads all of its data: an audit entry before it is done."""

from __future__ import annotations

import structlog
from google.protobuf import text_format
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.internal.v1 import command_pb2
from kvraft.node.serving import Serving

SUBJECT_BYTES_MAX = 200
"""Of a request as it is remembered."""

_log = structlog.get_logger(__name__)


class Auditor:
    """Remembers what one node is asked for."""

    def __init__(self, node: Serving) -> None:
        self._node = node

    async def __call__(self, operation: Operation, request: Message) -> None:
        """Adds an entry. Where the cluster cannot write, which may be the reason why it is operated, the log
        of this node has to do."""
        asked = text_format.MessageToString(request, as_one_line=True)
        subject = f"{operation.name} {asked}".rstrip().encode()[:SUBJECT_BYTES_MAX].decode(errors="ignore")
        command = command_pb2.Command(user_data={"record_operation": {"subject": subject}})
        try:
            await self._node.write(command.SerializeToString(), grows_state=False)
        except RequestError as error:
            _log.warning("audit record not written", asked=subject, reason=error.reason.name)
