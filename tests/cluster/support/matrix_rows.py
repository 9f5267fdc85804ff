"""One caller on one route, as a row of the route matrix. Each row has its own user and credentials."""

from __future__ import annotations

import itertools
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.client import Grant, InvalidArgument, NotFound, SyncClient
from kvraft.v1 import admin_pb2, group_pb2, history_pb2, message_pb2
from tests.cluster.support.fronts import Front
from tests.cluster.support.harness import PATIENCE_S, Cluster, until
from tests.cluster.support.inboxes import INBOXES
from tests.cluster.support.routes import OK, Connection, Outcome, carries

ROLE, END_USER, ADMINISTRATOR = "limited role", "end user", "administrator"
_TRANSIENT = {reason.name for reason in Reason if reason.action != "give up"} | {"DEADLINE_EXCEEDED"}
_MUTE_END_S = _SUSPENSION_END_S = 4_000_000_000
_FORBIDDEN = ("FORBIDDEN", "no")
_GRANTS = {ROLE: ["write:users:{}"], ADMINISTRATOR: ["admin:users:{}", "admin:cluster"]}
_QUEUE_SHARE = {"paths": ["queue_share_percent"]}
_numbers = itertools.count()


def settle(attempt: Callable[[], Outcome]) -> Outcome:
    """Retries as a client does, until the outcome is definite."""
    deadline = time.monotonic() + PATIENCE_S
    while (outcome := attempt()).reason in _TRANSIENT or outcome.applied == "unknown":
        assert "127.0.0.1" not in str(outcome.result), outcome
        assert time.monotonic() < deadline, outcome
        time.sleep(0.1)
    assert "127.0.0.1" not in str(outcome.result), outcome
    return outcome


def admin_calls(user_id: str) -> list[Any]:
    """Returns a request of each unary RPC of AdminService that needs an `admin` permission."""
    return [
        admin_pb2.SuspendUserRequest(user_id=user_id, end_time={"seconds": _SUSPENSION_END_S}),
        admin_pb2.EraseUserRequest(user_id=user_id),
        admin_pb2.UpdateQuotasRequest(quotas={"queue_share_percent": 1}, update_mask=_QUEUE_SHARE),
        admin_pb2.LookupMessageRequest(user_id=user_id, sender_id="stranger", message_id="1"),
        admin_pb2.GetUndeliveredMessagesRequest(user_id=user_id),
        admin_pb2.GetErasureRequest(erasure_id=1),
        admin_pb2.ForceRewriteRequest(),
        admin_pb2.ListAuditEntriesRequest(),
        admin_pb2.PreviewLifetimePolicyRequest(),
        admin_pb2.UpdateLifetimePolicyRequest(policy=admin_pb2.LIFETIME_POLICY_STANDARD),
    ]


class Row(ABC):
    """The checks are the same for every route; a subclass supplies the write."""

    def __init__(self, caller: str, route: str, cluster: Cluster, admin: SyncClient, gateway: Front) -> None:
        self.caller, self.route, self.gateway = caller, route, gateway
        self._cluster, self._admin = cluster, admin
        self.user = f"row-{next(_numbers):03}"
        self.expires_s = 0.0
        self._step = 0
        self._link: Any = None

    def create(self) -> None:
        self._admin.sessions.register_device(self.user, "phone")
        if self.caller != END_USER:
            grants = [Grant.parse(each.format(self.user)) for each in _GRANTS[self.caller]]
            self._admin.auth.update_role(self.user, grants)
            self._admin.auth.update_principal(self.user, [self.user])

    def delete_role(self) -> None:
        """The rows of all events together would exceed the limit of roles."""
        if self.caller != END_USER:
            self._admin.auth.delete_role(self.user)

    def log_in(self, lifetime_s: float = 3_600) -> None:
        self.disconnect()
        if self.caller != END_USER:
            created = self._admin.auth.create_token(self.user, days=lifetime_s / 86_400)
            self._token, self._token_id = created.token, created.token_id
        else:
            self._token = self._cluster.user_token(self.user, device_id="phone", lifetime_s=lifetime_s)
        self.expires_s = time.time() + lifetime_s

    def log_in_briefly(self) -> None:
        """Connects with a token that expires soon. A slow machine gets a longer lifetime."""
        for lifetime_s in (3, 30):
            with suppress(InvalidArgument):  # it expired before it was stored
                self.log_in(lifetime_s)
                if settle(self.write).verdict == OK:
                    return
        raise AssertionError("no short-lived token was accepted")

    def revoke(self) -> None:
        if self.caller != END_USER:
            self._admin.auth.delete_token(self._token_id)
        else:
            self._admin.sessions.revoke(self.user)

    def disconnect(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def check_service(self) -> None:
        """Another user's data is forbidden, and a write is applied once however often it is sent."""
        assert settle(self._trespass).verdict == _FORBIDDEN
        self.prepare()
        assert not self._is_applied()
        self.check_retry()
        self.check_retry()

    def check_retry(self) -> None:
        outcome = settle(self.write)
        assert outcome.verdict == OK, outcome
        assert self._is_applied()

    def check_admin_calls(self) -> None:  # noqa: B027 - a stream carries none
        """Only an administrator makes them."""

    def write_once(self) -> None:
        self._interrupted = self.write()

    def check_verdict(self) -> None:
        """The outcome of `write_once` was true, and a retry completes the write."""
        if self._interrupted.applied != "unknown":
            assert self._is_applied() == (self._interrupted.verdict == OK), self._interrupted
        self.check_retry()

    def check_refused(self, reason: str) -> None:
        """The open connection and a new one both refuse the token."""
        self._advance()
        for _ in range(2):
            outcome = settle(self._use)
            assert outcome.verdict == (reason, "no"), outcome
            self.disconnect()
        assert not self._is_applied()

    def prepare(self) -> None:
        """Sets up the next write."""
        self._advance()

    def _advance(self) -> None:
        self._step += 1

    def _use(self) -> Outcome:
        return self.write()

    @abstractmethod
    def write(self) -> Outcome:
        """Makes one attempt at the current write."""

    @abstractmethod
    def check_restored(self) -> None:
        """Checks that state from before a restore does not suppress anything after it."""

    @abstractmethod
    def _trespass(self) -> Outcome: ...

    @abstractmethod
    def _is_applied(self) -> bool: ...


class _CallingRow(Row):
    """Makes unary calls."""

    def _send(self, request: Any, key: str = "") -> Outcome:
        self._link = self._link or Connection(self.route, self.gateway, self._token, self.user)
        return self._link.call(request, key)

    def _result(self, request: Any, key: str = "") -> Any:
        outcome = settle(partial(self._send, request, key))
        assert outcome.verdict == OK, outcome
        return outcome.result


class RequestRow(_CallingRow):
    """Creates a group with an idempotency key. A second application would fail with GROUP_EXISTS."""

    _cursor = ""

    @property
    def _group(self) -> str:
        return f"{self.user}-group-{self._step:04}"

    def _call(self, group_id: str, owner_id: str, key: str) -> Outcome:
        return self._send(group_pb2.CreateGroupRequest(group={"group_id": group_id}, owner_id=owner_id), key)

    def _synchronize(self, user_id: str) -> Outcome:
        return settle(
            lambda: self._send(history_pb2.SynchronizeRequest(user_id=user_id, cursor=self._cursor))
        )

    def _controls(self, user_id: str) -> list[Any]:
        """Returns the calls with which users control their own conversations."""
        own = {"user_id": user_id, "group_id": self._group}
        muted = {"mute_until": {"seconds": _MUTE_END_S}}
        return [
            message_pb2.UpdateConversationSettingsRequest(settings=muted, **own),
            message_pb2.ClearConversationRequest(**own),
            history_pb2.ListConversationSettingsRequest(user_id=user_id),
            history_pb2.GetUnreadTotalRequest(user_id=user_id),
            admin_pb2.GetUserStatusRequest(user_id=user_id),
        ]

    def check_service(self) -> None:
        """The cursor of the previous check also returns the new group, whatever has happened since."""
        if self.route == "Pipeline":  # it carries only key-value reads
            super().check_service()
            return
        assert self._synchronize("stranger").verdict == _FORBIDDEN
        self._cursor = self._cursor or self._synchronize(self.user).result.cursor
        super().check_service()
        for user_id, verdict in (("stranger", _FORBIDDEN), (self.user, OK)):
            for request in self._controls(user_id):
                assert settle(partial(self._send, request)).verdict == verdict, request
        response = self._synchronize(self.user).result
        assert response.changes[-1].settings.mute_until.seconds == _MUTE_END_S
        assert (response.changes[-1].group_id, response.changes[-1].group.member_count) == (self._group, 1)
        self._cursor = response.cursor

    def check_admin_calls(self) -> None:
        """They are forbidden even for the caller's own user, and so are imports."""
        own = [{"user_id": self.user}]
        imports = [
            message_pb2.ImportHistoryRequest(user_id=self.user, peer_id=self.user),
            group_pb2.ImportGroupRequest(group={"group_id": f"{self.user}-imported"}, members=own),
        ]
        for request in admin_calls(self.user) + imports:
            if carries(self.route, request):
                assert settle(partial(self._send, request)).verdict == _FORBIDDEN, request
        assert self._admin.admin.user_status(self.user).suspension_end_time is None

    def write(self) -> Outcome:
        return self._call(self._group, self.user, self._group)

    def check_retry(self) -> None:
        super().check_retry()
        reused = settle(lambda: self._call(f"{self._group}-other", self.user, self._group))
        assert reused.verdict == ("IDEMPOTENCY_KEY_REUSED", "no"), reused

    def check_restored(self) -> None:
        assert not self._is_applied()
        self.check_retry()
        if self._cursor:
            assert self._synchronize(self.user).result.reload
            self._cursor = ""

    def _trespass(self) -> Outcome:
        return self._call("foreign", "stranger", "")

    def _is_applied(self) -> bool:
        try:
            self._admin.groups.get(self._group)
        except NotFound:
            return False
        return True


class AdminRow(_CallingRow):
    """Suspends a user with an idempotency key. A second application would add an audit entry."""

    @property
    def _subject(self) -> str:
        return f"{self.user}-subject"

    @property
    def _note(self) -> str:
        return f"{self.user}-note-{self._step:04}"

    def create(self) -> None:
        super().create()
        self._admin.sessions.register_device(self._subject, "phone")

    def _suspend(self, user_id: str, note: str, key: str) -> Outcome:
        end_time = {"seconds": _SUSPENSION_END_S + self._step}
        return self._send(admin_pb2.SuspendUserRequest(user_id=user_id, end_time=end_time, note=note), key)

    def write(self) -> Outcome:
        return self._suspend(self._subject, self._note, self._note)

    def check_retry(self) -> None:
        super().check_retry()
        reused = settle(lambda: self._suspend(self._subject, "other", self._note))
        assert reused.verdict == ("IDEMPOTENCY_KEY_REUSED", "no"), reused

    def check_restored(self) -> None:
        assert not self._is_applied()
        self.check_retry()

    def check_admin_calls(self) -> None:
        """Omits `ForceRewrite`, which would erase the stored results of the other rows' writes."""
        assert (
            settle(partial(self._send, admin_pb2.EraseUserRequest(user_id="stranger"))).verdict == _FORBIDDEN
        )
        quotas = {"queue_share_percent": self._admin.admin.quotas().quotas.queue_share_percent}
        updated = self._result(admin_pb2.UpdateQuotasRequest(quotas=quotas, update_mask=_QUEUE_SHARE))
        assert updated.quotas.queue_share_percent == quotas["queue_share_percent"] > 0
        lookup = admin_pb2.LookupMessageRequest(user_id=self._subject, sender_id="stranger", message_id="1")
        if self.route != "Pipeline" and carries(self.route, lookup):
            assert [each.device_id for each in self._result(lookup).devices] == ["phone"]
        erasure = admin_pb2.EraseUserRequest(user_id=self._subject, note=f"{self.user}-note-erasure")
        erased, retried = (self._result(erasure, erasure.note) for _ in range(2))
        assert (erased.existed, retried.existed, retried.erasure_id) == (True, True, erased.erasure_id)
        with pytest.raises(NotFound):
            self._admin.admin.user_status(self._subject)
        if self.route == "Pipeline":  # it carries only key-value reads
            return
        assert self._result(admin_pb2.GetQuotasRequest()).quotas == updated.quotas
        if carries(self.route, audit := admin_pb2.ListAuditEntriesRequest(page_size=100)):
            entries = self._result(audit).entries
            assert [each.principal for each in entries if each.note == erasure.note] == [self.user]
        progress = admin_pb2.GetErasureRequest(erasure_id=erased.erasure_id)
        until(lambda: self._result(progress).applied, "the responding node has applied the erasure")

    def _trespass(self) -> Outcome:
        return self._suspend("stranger", "", "")

    def _is_applied(self) -> bool:
        end_time = self._admin.admin.user_status(self._subject).suspension_end_time
        is_applied = end_time is not None and end_time.timestamp() == _SUSPENSION_END_S + self._step
        entries = self._admin.admin.audit(page_size=100, with_deletions=False).entries
        assert [each.principal for each in entries if each.note == self._note] == [self.user] * is_applied
        return is_applied


class StreamRow(Row):
    """Receives each message once and in order. Its write is the acknowledgement."""

    _cursor = 0
    _received = 0
    _in_doubt = 0

    def log_in(self, lifetime_s: float = 3_600) -> None:
        lease_id = self._admin.lease.grant(3_600).lease_id
        self._epoch = self._admin.sessions.open(self.user, "phone", lease_id).session.epoch
        super().log_in(lifetime_s)

    def prepare(self) -> None:
        self._advance()
        while self._received < self._step:
            outcome = settle(self._use)
            assert outcome.verdict == OK, outcome
            self._received += 1
            assert outcome.result["message"]["messageId"] == str(self._received), outcome
            self._cursor = int(outcome.result["seq"])

    def write(self) -> Outcome:
        return self._on_inbox(lambda inbox: inbox.acknowledge(self._cursor))

    def check_restored(self) -> None:
        self._advance()
        stale = self._admin.messages.acknowledge(
            self.user, "phone", through_seq=self._cursor, epoch=self._epoch
        )
        assert not self._is_applied(), stale

    def _advance(self) -> None:
        super()._advance()
        self._admin.messages.send("stranger", to=self.user, text="hi", message_id=str(self._step))

    def _use(self) -> Outcome:
        return self._on_inbox(self._receive)

    def _receive(self, inbox: Any) -> Outcome:
        """Skips a WebSocket's redelivery of the one message whose acknowledgement was interrupted."""
        outcome: Outcome = inbox.receive()
        if (
            self.route == "WebSocket"
            and outcome.verdict == OK
            and int(outcome.result["seq"]) == self._in_doubt
        ):
            return inbox.receive()
        return outcome

    def write_once(self) -> None:
        self._in_doubt = self._cursor
        super().write_once()

    def _on_inbox(self, action: Callable[[Any], Outcome]) -> Outcome:
        outcome = Outcome(*OK)
        if self._link is None:
            self._link = INBOXES[self.route](self.gateway, self._token, self.user)
            outcome = self._link.open(self._cursor, self._epoch)
        if outcome.verdict != OK or (outcome := action(self._link)).verdict != OK:
            self.disconnect()
        return outcome

    def _trespass(self) -> Outcome:
        with closing(INBOXES[self.route](self.gateway, self._token, "stranger")) as inbox:
            opened = inbox.open(0, self._epoch)
            return inbox.receive() if opened.verdict == OK else opened

    def _is_applied(self) -> bool:
        return not self._admin.messages.queue(self.user, "phone").queue.live
