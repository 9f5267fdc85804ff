"""A `MessageStore` with the commands and reads of conversation history."""

from __future__ import annotations

from typing import Any

from kvraft.machine.users import due
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.history import conversations, history_rows, reaction_reads
from kvraft.v1 import admin_pb2, contact_pb2, group_pb2, history_pb2, message_pb2
from tests.unit.machine.users.message_store import MessageStore, check_laws

GROUP = "g"


def destination(to: str, user_field: str = "user_id") -> dict[str, str]:
    return {"group_id" if to == GROUP else user_field: to}


class HistoryStore(MessageStore):
    """A conversation is named by a peer or by `GROUP`."""

    def post(self, sender_id: str, to: str, text: str, size: int = 0, **options: Any) -> int:
        """Sends a message with history, whose ID is its text. Returns its revision."""
        fields = {"sender_id": sender_id, "payload": text.encode().ljust(size), **destination(to)}
        return self.send(text, keep_history=True, **fields, **options).header.revision

    def edit(self, sender_id: str, to: str, message_id: str, text: str, size: int = 0) -> Any:
        name = {"message_id": message_id, "sender_id": sender_id, **destination(to)}
        return self.do(
            "edit_message", message_pb2.EditMessageRequest(payload=text.encode().ljust(size), **name)
        )

    def delete(self, sender_id: str, to: str, message_id: str) -> Any:
        name = {"message_id": message_id, "sender_id": sender_id, **destination(to)}
        return self.do("delete_message", message_pb2.DeleteMessageRequest(**name))

    def react(self, user_id: str, to: str, revision: int, value: str) -> Any:
        fields = {"user_id": user_id, "revision": revision, **destination(to, "peer_id")}
        return self.do("set_reaction", message_pb2.SetReactionRequest(value=value.encode(), **fields))

    def clear(self, user_id: str, to: str, through_revision: int = 0) -> int:
        request = message_pb2.ClearConversationRequest(
            user_id=user_id,
            device_id="phone",
            through_revision=through_revision,
            **destination(to, "peer_id"),
        )
        return self.do("clear_conversation", request).through_revision

    def mark_read(self, user_id: str, to: str, through_revision: int) -> Any:
        fields = {"user_id": user_id, "through_revision": through_revision, **destination(to, "peer_id")}
        return self.do("mark_read", history_pb2.MarkReadRequest(**fields))

    def unblock(self, user_id: str, blocked_id: str) -> None:
        self.do("unblock_user", contact_pb2.UnblockUserRequest(user_id=user_id, blocked_id=blocked_id))

    def join(self, user_id: str) -> None:
        self.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id=GROUP, user_ids=[user_id]))

    def leave(self, user_id: str) -> None:
        self.do(
            "remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id=GROUP, user_ids=[user_id])
        )

    def update_group(self, **fields: Any) -> None:
        group = group_pb2.Group(group_id=GROUP, **fields)
        self.do(
            "update_group", group_pb2.UpdateGroupRequest(group=group, update_mask={"paths": list(fields)})
        )

    def disappear_after(self, user_id: str, to: str, seconds: int) -> None:
        duration = {"seconds": seconds} if seconds else None
        if to == GROUP:
            self.update_group(disappear_after=duration)
            return
        request = message_pb2.UpdateConversationSettingsRequest(
            user_id=user_id,
            peer_id=to,
            settings={"disappear_after": duration},
            update_mask={"paths": ["disappear_after"]},
        )
        self.do("update_conversation_settings", request)

    def set_quota(self, size_bytes: int, *, evicts: bool = False) -> None:
        quotas = {"user_history_bytes": size_bytes, "group_history_bytes": size_bytes}
        request = admin_pb2.UpdateQuotasRequest(quotas=quotas, update_mask={"paths": list(quotas)})
        request.evict_history = evicts
        self.do("update_quotas", request)

    def outlast_retention(self) -> None:
        """Gives the cluster a default retention of a year, and lets more than that pass."""
        retention = {"max_age": {"seconds": 366 * 86_400}}
        self.do("update_quotas", admin_pb2.UpdateQuotasRequest(history_retention=retention))
        self.settle(367 * 86_400_000)

    def settle(self, ms: int = 0) -> int:
        """Lets time pass, and processes all that is due. Returns the number of commands."""
        self.now_ms += ms
        for count in range(1_000):
            if not due.exists(self.state, self.now_ms, self.level):
                return count
            self.pass_time()
        raise AssertionError("something stays due")

    def conversation(self, user_id: str, to: str) -> conversations.Conversation | None:
        return conversations.find(self.state, history_rows.view_of(user_id, to, GROUP if to == GROUP else ""))

    def entries(self, user_id: str, to: str) -> list[history_pb2.HistoryEntry]:
        if (found := self.conversation(user_id, to)) is None:
            return []
        reactions = reaction_reads.Viewer(self.state, found.place)
        return [reactions.add_to(conversations.to_proto(each)) for each in found.entries()]

    def texts(self, user_id: str, to: str) -> list[str]:
        """Returns a user's history. A placeholder is empty."""
        found = self.conversation(user_id, to)
        shown = self.entries(user_id, to)
        assert found is None or found.summary().last_entry == shown[-1]
        return [each.message.payload.decode().rstrip() for each in shown]

    def unread(self, user_id: str, to: str) -> int:
        found = self.conversation(user_id, to)
        return found.unread_count() if found else 0

    def contains(self, text: str) -> bool:
        """Returns whether any row has a text."""
        return any(text.encode() in row for row in self.state.rows.values())

    def findings(self) -> list[str]:
        check_laws(self.state)
        check = StateCheck(self.state)
        while check.step(1_000):
            pass
        return [each.detail for each in check.findings]
