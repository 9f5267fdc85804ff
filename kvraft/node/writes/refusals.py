"""Converts a command's failure, which is the same on every node, to the error for its caller."""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.compares import COMPARED_KEYS_MAX
from kvraft.machine.results import Failed
from kvraft.machine.txn import ANSWER_BYTES_MAX, DELETED_KEYS_MAX
from kvraft.machine.work import COMMAND_WORK_MAX

_LIMITED = {
    COMMAND_WORK_MAX: "keys in total, counting each additional 4 KiB of a value as one key",
    ANSWER_BYTES_MAX: "bytes in the response",
    COMPARED_KEYS_MAX: "keys in the range of a comparison",
    DELETED_KEYS_MAX: "keys to delete",
}
"""The unit of each transaction limit. A failure stores only the limit's value, which is therefore the key."""


def request_error(failed: Failed) -> RequestError:
    """Returns the error for the caller of a rejected command."""
    metadata = dict(failed.metadata)
    what = metadata.pop("cause", "") or failed.reason.what.format(subject=failed.subject)
    if failed.reason is Reason.NO_LEADER and "cell_id" in metadata:
        what = f"cell {metadata['cell_id']} is unavailable"
    if failed.name:
        what = f"{failed.name!r}: {what}"
    if failed.reason is Reason.RANGE_TOO_LARGE:
        what += f" (the limit is {failed.subject:,} {_LIMITED.get(failed.subject, 'keys')})"
    return RequestError.of(failed.reason, what, metadata=metadata)
