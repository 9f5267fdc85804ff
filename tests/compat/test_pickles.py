"""Results that a program has pickled with 0.9.0, such as those in a cache, still load."""

from __future__ import annotations

import pickle

import pytest

import kvraft.client

MOVED = """\
auth: Access AuthRole AuthState Grant Issuer Principal Resource Token Users WhoAmIResult
cluster: AddMemberResult AlarmKind FinalizeUpgradeResult LargestOwners Load LogHash Member OwnerSize Role
cluster: Alarm Status UpdateMemberResult
leases.results: GrantLeaseResult Lease
messaging.changes: AcknowledgeChangesResult ChangeEvent ChangeKind SubscribeResult Subscription
messaging.changes: SubscriptionList SubscriptionStatus UnsubscribeResult
messaging.history: ClearConversationResult Conversation ConversationChange ConversationPage
messaging.history: ConversationResult GroupSummary HistoryEntry HistoryPage MarkReadResult ReadMarker
messaging.history: SynchronizeResult UnreadTotal
messaging.message: ContentType Media Unread
messaging.push: AcknowledgePushResult DeletePushTokenResult LostPushToken PushAlert PushState PushTokenKind
messaging.push: SetPushTokenResult
messaging.reactions: Reaction ReactionCount ReactionPage
messaging.results: DeviceResult SendOutcome SendResult
results: Header
shard_map: CellMember CellState MovePhase MoveProgress ShardUsage
users.admin: AuditAction AuditEntry AuditPage CheckProgress EraseUserResult Finding SuspendUserResult
users.contacts: BlockedPage BlockedUser BlockResult BlockScope Contact ContactPage DeleteContactResult
users.contacts: GetContactResult UnblockResult UpdateContactResult UpdateContactsResult
users.groups: AddMembersResult DeleteGroupResult Group GroupMember GroupResult GroupRole MemberPage
users.groups: RemoveMembersResult SetRoleResult UserGroup UserGroupPage
users.prekeys: DeviceDirectory DevicePrekeys DirectoryEntry Prekey PrekeyBundle PrekeyConflict PrekeyCount
users.prekeys: PrekeyCountsResult TakenPrekey TakePrekeysResult UploadPrekeysResult
users.session_watch: SessionEvent SessionEventKind
users.settings: PresenceVisibility Retention SettingsResult UserSettings
"""
"""The classes that have moved since, by their module in 0.9.0."""


@pytest.mark.parametrize("line", MOVED.splitlines(), ids=lambda line: line.partition(":")[0])
def test_a_class_is_found_under_its_former_module(line: str) -> None:
    module, names = line.split(": ")
    for name in names.split():
        reference = pickle.GLOBAL + f"kvraft.client.{module}\n{name}\n".encode() + pickle.STOP
        assert pickle.loads(reference) is getattr(kvraft.client, name)
