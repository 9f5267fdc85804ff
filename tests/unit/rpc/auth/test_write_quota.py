"""An end user's writes are limited per day, wherever they go."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.machine.users.core import keys
from kvraft.rpc.auth import write_quota
from kvraft.rpc.auth.write_quota import WriteQuota
from kvraft.v1.admin_pb2 import Quotas
from kvraft.v1.group_pb2 import CreateGroupRequest
from kvraft.v1.history_pb2 import ClearConversationRequest, UpdateConversationSettingsRequest
from kvraft.v1.message_pb2 import SendMessageRequest, SetReactionRequest

MIB, DAY_S = 1 << 20, 86_400


class ClockedQuota:
    def __init__(self, daily_bytes: int) -> None:
        self.now_s, self.rows = 0.0, {}
        self.quota = WriteQuota(SimpleNamespace(state=self.rows), lambda: self.now_s)
        self.limit(daily_bytes)

    def limit(self, daily_bytes: int) -> None:
        self.rows[keys.QUOTAS] = Quotas(user_daily_bytes=daily_bytes).SerializeToString()

    def accepted(self, user: bytes, attempts: int = 5_000, payload_bytes: int = 10_000) -> int:
        request = SendMessageRequest(message={"payload": bytes(payload_bytes)})
        for count in range(attempts):
            try:
                self.quota.charge(user, request)
            except RequestError as refusal:
                assert refusal.reason is Reason.RATE_LIMITED  # noqa: PT017 - the count is the result
                return count
        return attempts


def test_a_day_holds_one_quota_and_unused_days_do_not_add_up() -> None:
    site = ClockedQuota(MIB)
    assert (site.accepted(b"ann"), site.accepted(b"ann"), site.accepted(b"bob")) == (100, 0, 100)
    site.now_s += DAY_S / 4
    assert site.accepted(b"ann") == 25
    site.now_s += 10 * DAY_S
    assert site.accepted(b"ann") == 100


def test_a_batch_is_admitted_as_a_whole_and_paid_for() -> None:
    site = ClockedQuota(MIB)
    site.accepted(b"ann")
    site.now_s += DAY_S / 100
    for accepted in (8, 0):
        with write_quota.batch():
            assert site.accepted(b"ann", 8) == accepted
    site.now_s += DAY_S / 4
    assert site.accepted(b"ann") == 18


def test_a_retry_after_the_stated_delay_is_accepted() -> None:
    site = ClockedQuota(MIB)
    site.accepted(b"ann", payload_bytes=60_000)
    with pytest.raises(RequestError) as refused:
        site.quota.charge(b"ann", SendMessageRequest())
    delay_s = refused.value.retry_after_ms / 1_000
    site.now_s += delay_s - 1
    assert site.accepted(b"ann") == 0
    site.now_s += 1
    assert site.accepted(b"ann") == 1


def test_empty_requests_count() -> None:
    assert ClockedQuota(MIB).accepted(b"ann", payload_bytes=0) == pytest.approx(2_048, rel=0.01)


@pytest.mark.parametrize(("daily_bytes", "accepted"), [(2 * MIB, 200), (0, 5_000)])
def test_a_new_quota_applies_at_once(daily_bytes: int, accepted: int) -> None:
    site = ClockedQuota(MIB)
    site.accepted(b"ann")
    site.limit(daily_bytes)
    assert site.accepted(b"ann") == accepted


def test_many_other_users_neither_refill_a_quota_nor_stay_in_memory() -> None:
    site = ClockedQuota(256 * MIB)
    site.accepted(b"ann", payload_bytes=MIB)
    for number in range(5_000):
        site.now_s += 0.01
        site.accepted(b"%d" % number, 1, 100)
    assert site.accepted(b"ann", payload_bytes=MIB) <= 1
    assert len(site.quota._full_s) <= 1_000


def test_each_new_group_member_counts() -> None:
    quota, request = ClockedQuota(MIB).quota, CreateGroupRequest(member_ids=map(str, range(700)))
    for _ in range(3):
        quota.charge(b"ann", request)
    with pytest.raises(RequestError):
        quota.charge(b"ann", request)


def test_a_user_over_the_quota_can_mute_and_clear_but_not_without_end() -> None:
    def protect() -> None:
        for _ in range(200):
            site.quota.charge(b"ann", ClearConversationRequest())
            site.quota.charge(b"ann", UpdateConversationSettingsRequest())

    site = ClockedQuota(MIB)
    site.accepted(b"ann")
    protect()
    with pytest.raises(RequestError, match="daily write quota"):
        protect()


def test_a_user_over_the_quota_can_remove_reactions_but_not_without_end() -> None:
    """A removal sends an effect to the peer's cell, even if there was no reaction."""
    (operation,) = (each for each in operations().values() if each.name == "SetReaction")
    removal, site = SetReactionRequest(peer_id="bob"), ClockedQuota(MIB)
    site.accepted(b"ann")
    with pytest.raises(RequestError, match="daily write quota"):
        site.quota.charge(b"ann", SetReactionRequest(peer_id="bob", value=b"+1"))
    assert write_quota.is_charged(operation, removal)
    for _ in range(400):
        site.quota.charge(b"ann", removal)
    with pytest.raises(RequestError, match="daily write quota"):  # noqa: PT012 - any of them may be the last
        for _ in range(200):
            site.quota.charge(b"ann", removal)


@pytest.mark.parametrize(
    "name", ["BlockUser", "DeleteMessage", "ClearConversation", "SetGroupMemberRole", "UpdateGroup"]
)
def test_what_a_full_cell_accepts_from_users_is_still_rate_limited(name: str) -> None:
    (operation,) = (each for each in operations().values() if each.name == name)
    assert (operation.grows, operation.is_limited, operation.stores) == (False, True, True)
