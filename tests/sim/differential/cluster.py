"""A simulated cluster as its clients see it: public requests, served by the production servicers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count
from operator import attrgetter

from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, Failed
from kvraft.media.settings import MediaSettings
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.commands.writes import Writes
from kvraft.rpc.core.freshness import SHARD
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.accounts.contact_service import ContactServicer
from kvraft.rpc.users.accounts.prekey_service import PrekeyServicer
from kvraft.rpc.users.delivery import pulling
from kvraft.rpc.users.groups.group_service import GroupServicer
from kvraft.rpc.users.history.history_service import HistoryServicer
from kvraft.rpc.users.media.media_service import MediaServicer
from tests.sim.cells.cluster import Node, World

_DEADLINE_S, _RETRY_S = 6.0, 0.05
_TRANSIENT = ("NO_LEADER", "NOT_LEADER", "NOT_APPLIED", "OUTCOME_UNKNOWN", "SHARD_MOVED")


class Serving:
    """Completes a simulated node to the part of `kvraft.node.serving.Serving` that the servicers use."""

    is_stopping = False
    # `__getattr__` is too slow for those that every call reads.
    cells, state, revision, term = (
        property(attrgetter(f"_node.{each}")) for each in ("cells", "state", "revision", "term")
    )

    def __init__(self, node: Node) -> None:
        self._node = node

    def __getattr__(self, name: str) -> object:
        return getattr(self._node, name)

    @property
    def clock_ms(self) -> int:
        return self._node.machine.clock_ms

    async def at_least(self, _revision: int) -> None:
        await self._node.fresh()

    async def write(self, command: bytes, *, grows_state: bool = True, **_: object) -> Answer:
        done = self._node.world.loop.create_future()
        self._node.write(
            command, lambda answer: done.done() or done.set_result(answer), grows_state=grows_state
        )
        if isinstance(answer := await done, RequestError):
            raise answer
        if isinstance(answer.result, Failed):
            raise request_error(answer.result)
        return answer


def _handlers(node: Node) -> dict[str, Callable[[Message, None], Awaitable[Message]]]:
    serving = Serving(node)
    headers = ResponseHeaders(serving, cluster_id=1)
    history, groups = HistoryServicer(serving, headers), GroupServicer(serving, headers)
    contacts = ContactServicer(serving, headers, Writes(serving, headers))
    return {
        "write": Writes(serving, headers),
        "PullMessagesRequest": lambda request, _: pulling.pull(serving, headers, request),
        "ListHistoryRequest": history.ListHistory,
        "ListReactionsRequest": history.ListReactions,
        "ListConversationsRequest": history.ListConversations,
        "GetUnreadTotalRequest": history.GetUnreadTotal,
        "GetConversationRequest": history.GetConversation,
        "SynchronizeRequest": history.Synchronize,
        "ListConversationSettingsRequest": history.ListConversationSettings,
        "ListContactsRequest": contacts.ListContacts,
        "UploadContactsRequest": contacts.UploadContacts,
        "FindUsersRequest": contacts.FindUsers,
        "GetGroupRequest": groups.GetGroup,
        "ListUserGroupsRequest": groups.ListUserGroups,
        "ListGroupMembersRequest": groups.ListGroupMembers,
        "GetDeviceDirectoryRequest": PrekeyServicer(serving, headers).GetDeviceDirectory,
        "GetMediaRequest": MediaServicer(serving, headers, MediaSettings()).GetMedia,
    }


def _is_partial(response: Message) -> bool:
    """Lost calls can make a cell unavailable for a moment."""
    entries = (*getattr(response, "conversations", ()), *getattr(response, "groups", ()))
    flags = (getattr(response, name, False) for name in ("read_markers_incomplete", "approximate"))
    return any(getattr(each, "unavailable", False) for each in entries) or any(flags)


class Client:
    """Retries a call until it has a definite result: the response, or the reason of an error."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._keys = count()
        self.reconnect()

    def reconnect(self) -> None:
        """Finds the nodes again, after a cell was replaced."""
        self._handlers = {node: _handlers(node) for cell in self._world.cells for node in cell.nodes}

    async def write(self, request: Message) -> Message | str:
        """Writes through any node."""
        if request.DESCRIPTOR.name != "SendMessageRequest":
            request.request_id.idempotency_key = b"%16d" % next(self._keys)
        return await self._retry(lambda: self._handlers[self._world.any_node()]["write"](request, None))

    async def call(self, request: Message, user_id: str) -> Message | str:
        """Writes as the chat SDK does: without a request ID, at the leader of the user's cell."""
        cells = self._world.cells

        def attempt() -> Awaitable[Message]:
            return self._handlers[cells[cells[0].leader.cells.owner_of(user_id)].leader]["write"](
                request, None
            )

        return await self._retry(attempt)

    async def propose(self, **user_data: dict) -> Answer | str:
        """Writes a command that has no RPC of its own."""
        command = Command(user_data=user_data, idempotency_key=b"%16d" % next(self._keys))
        return await self._retry(lambda: Serving(self._world.any_node()).write(command.SerializeToString()))

    async def read(self, request: Message, owner_id: str = "") -> Message | str:
        """Calls any node of the cell that owns `owner_id`, or else the request's user or group."""
        shard = shard_of(owner_id or getattr(request, "user_id", "") or request.group_id)

        async def attempt() -> Message:
            cell = self._world.cells[self._world.cells[0].leader.cells.owner_of_shard(shard)]
            SHARD.set(shard)
            handlers = self._handlers[self._world.chance.choice(cell.nodes)]
            response = await handlers[request.DESCRIPTOR.name](request, None)
            if _is_partial(response):
                raise errors.no_leader(0)
            return response

        return await self._retry(attempt)

    @staticmethod
    async def _retry(attempt: Callable[[], Awaitable]) -> Message | str:
        while True:
            try:
                async with asyncio.timeout(_DEADLINE_S):
                    return await attempt()
            except RequestError as error:
                if error.reason.name not in _TRANSIENT:
                    return error.reason.name
            except TimeoutError:
                pass  # the node was killed
            await asyncio.sleep(_RETRY_S)
