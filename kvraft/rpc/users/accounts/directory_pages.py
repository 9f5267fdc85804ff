"""One page of PrekeyService.GetDeviceDirectory.

The rows may be in several cells and are not of one revision. The version is therefore read before all that it
covers: whatever changes during the read, or between two pages, makes it stale.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from itertools import islice

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import directory, prekeys
from kvraft.machine.users.core import group_rows
from kvraft.machine.users.core.rows import devices_of, find_user
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.core import pages
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.storage.interfaces import StateReader
from kvraft.v1.prekey_pb2 import DirectoryEntry, GetDeviceDirectoryRequest, GetDeviceDirectoryResponse

_USERS_MAX = 250
"""The users of one page, so that reading it does not stall the node."""
_ATTEMPTS_MAX = 3

_Participants = dict[str, int]
"""By user ID, in order: the join revision, or 0 in a direct conversation."""


class DirectoryPage:
    """A requested page. Its token holds the first page's version and the last user ID."""

    def __init__(self, node: Serving, request: GetDeviceDirectoryRequest) -> None:
        """Validates the page token. Raises RequestError."""
        self._node, self._request = node, request
        self._page = pages.Page(
            request, "GetDeviceDirectory", request.user_id, request.peer_id, request.group_id
        )
        self._size = min(self._page.size, _USERS_MAX)
        self._version = pages.last_id(self._page.after[: directory.VERSION_LENGTH])
        self._after_id = pages.last_id(self._page.after[directory.VERSION_LENGTH :])
        if self._version and not self._after_id:
            raise unknown_token()
        self.user_count = 0
        """How many users `read` has returned, with or without devices."""

    async def read(self) -> GetDeviceDirectoryResponse:
        """Returns the response without its header. Raises RequestError."""
        cells, request = self._node.cells, self._request
        read_version = partial(
            directory.version, user_id=request.user_id, peer_id=request.peer_id, group_id=request.group_id
        )
        for _ in range(_ATTEMPTS_MAX):
            version = self._version or await cells.read(read_version)
            participants = await cells.read(self._participants)
            # A member whose cell does not know of the group yet could change keys unnoticed.
            unaware = await cells.read(partial(self._unaware, participants)) if request.group_id else []
            if not unaware:
                return await cells.read(partial(self._response, version, list(participants)))
            await asyncio.gather(*(cells.exchange(request.group_id, each) for each in unaware))
        raise RequestError.of(Reason.OVERLOADED, "a change of the group's members is still being delivered")

    def _participants(self, state: StateReader) -> _Participants:
        """Returns this page's participants, and one more, which shows whether another page follows."""
        user_id, peer_id, group_id = self._request.user_id, self._request.peer_id, self._request.group_id
        if not group_id:
            if find_user(state, peer_id) is None:
                raise RequestError.of(Reason.USER_NOT_FOUND)
            return {each: 0 for each in sorted((user_id, peer_id)) if each > self._after_id}
        group, member = group_rows.find(state, group_id), group_rows.member(state, group_id, user_id)
        if group is None or member is None:
            raise RequestError.of(Reason.GROUP_NOT_FOUND if group is None else Reason.NOT_MEMBER)
        if group.broadcast:
            raise request_error(group_rows.unsupported("device directory"))
        members = islice(group_rows.members(state, group_id, self._after_id), self._size + 1)
        return {each.user_id: each.join_revision for each in members}

    def _unaware(self, members: _Participants, state: StateReader) -> list[str]:
        """Returns the members whose own cell has not applied their join yet."""
        group_id = self._request.group_id
        return [each for each in members if not directory.reports_to(state, each, group_id, members[each])]

    def _response(self, version: str, user_ids: list[str], state: StateReader) -> GetDeviceDirectoryResponse:
        found = (list(_entries(state, each)) for each in user_ids)
        users, has_more = pages.take(found, self._size, lambda each: sum(map(DirectoryEntry.ByteSize, each)))
        self.user_count = len(users)
        response = GetDeviceDirectoryResponse(version=version)
        for entries in users:
            response.devices.extend(entries)
        if has_more:
            response.next_page_token = self._page.token(0, version + user_ids[len(users) - 1])
        return response


def _entries(state: StateReader, user_id: str) -> Iterator[DirectoryEntry]:
    for _, device_id in devices_of(state, user_id):
        if (row := prekeys.find(state, user_id, device_id)) is not None:
            yield DirectoryEntry(user_id=user_id, device_id=device_id, identity_key=row.identity_key)
