"""History, push and edits with mTLS, least privilege and the gateway, across a failover and a restore."""

from __future__ import annotations

import asyncio
import base64
import json
from contextlib import AsyncExitStack
from pathlib import Path

from kvraft.client import Grant, SyncClient
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import PATIENCE_S, Cluster, restore, run, tls_flags, until

_TEXT = "CONTENT_TYPE_TEXT"


class MessengerCluster:
    """A secured cluster behind a gateway, with three end users and a push worker."""

    def __init__(self, cluster: Cluster, stack: AsyncExitStack) -> None:
        self.cluster = cluster
        self.admin = stack.enter_context(
            SyncClient(cluster.endpoints, tls=cluster.auth.admin_tls, timeout_s=PATIENCE_S)
        )
        self.gateway = stack.enter_context(front(cluster.endpoints, *tls_flags(cluster.tls)))
        self.admin.auth.update_role("worker", [Grant.parse("write:push-feed")])
        self.admin.auth.update_principal("worker", ["worker"])
        self.tokens = {"worker": self.admin.auth.create_token("worker").token}
        self._requests = 0

    def log_in(self) -> None:
        self.tokens |= {
            user: self.cluster.user_token(user, device_id="phone") for user in ("ann", "ben", "eve")
        }

    def ask(self, caller, verb, path, body=None, status=200):
        """Makes a request, and retries it with the same idempotency key while no leader is available."""
        self._requests += 1
        headers = {"Authorization": f"Bearer {self.tokens[caller]}"}
        if verb != "GET":
            headers["Idempotency-Key"] = f"{id(self)}-{self._requests:016}"
        answers = []
        until(
            lambda: answers.append(self.gateway.ask(verb, path, body, headers)) or answers[-1].status < 500,
            path,
        )
        assert answers[-1].status == status, answers[-1].body
        return answers[-1].json

    def send(self, text, status=200, **options):
        message = {"messageId": text, "userId": "ben", "contentType": _TEXT, "payload": _encoded(text)}
        body = {"message": message | {"senderDeviceId": "phone"}, "keepHistory": True, **options}
        return self.ask("ann", "POST", "/v1/messages", body, status)

    def history(self, query=""):
        """Returns Ben's history, read in pages of two."""
        texts, token = [], ""
        while token is not None:
            page = self.ask(
                "ben", "GET", f"/v1/users/ben/history?peerId=ann&pageSize=2&pageToken={token}{query}"
            )
            texts += [
                base64.b64decode(each["message"].get("payload", "")).decode() for each in page["entries"]
            ]
            token = page.get("nextPageToken") or None
        return texts

    def unread(self):
        (conversation,) = self.ask("ben", "GET", "/v1/users/ben/conversations")["conversations"]
        return int(conversation.get("unreadCount", 0))

    def lease(self, **body):
        return self.ask("worker", "POST", "/v1/pushEntries:lease", body).get("entries", [])


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _chat(site: MessengerCluster) -> None:
    for user in ("ann", "ben", "eve"):
        site.admin.sessions.register_device(user, "phone")
    site.log_in()
    site.ask("ben", "PUT", "/v1/users/ben/devices/phone/pushToken", {"provider": "apns", "token": "secret"})
    revisions = [site.send(text)["header"]["revision"] for text in ("one", "two", "three", "four", "five")]
    site.ask(
        "ann", "POST", "/v1/messages:edit", {"messageId": "two", "userId": "ben", "payload": _encoded("2")}
    )
    site.ask("ann", "POST", "/v1/messages:delete", {"messageId": "four", "userId": "ben"})
    site.ask(
        "ben", "POST", "/v1/users/ben/history:markRead", {"peerId": "ann", "throughRevision": revisions[1]}
    )
    markers = site.ask("ann", "GET", "/v1/users/ann/conversation?peerId=ben")["readMarkers"]
    assert markers == [{"userId": "ben", "readRevision": revisions[1]}]
    assert site.history(f"&fromRevision={revisions[2]}") == ["2", "one"]
    stale = site.send("six", 409, devicePayloads=[{"userId": "ben", "deviceId": "old"}])
    assert json.loads(stale["metadata"]["missing_devices"]) == [{"user_id": "ben", "device_id": "phone"}]


def _check_permissions(site: MessengerCluster) -> None:
    for caller in ("eve", "worker"):
        for path in (
            "history?peerId=ann",
            "conversations",
            "conversation?peerId=ann",
            "pushTokens",
            "settings",
        ):
            site.ask(caller, "GET", f"/v1/users/ben/{path}", status=403)
        site.ask(
            caller, "POST", "/v1/users/ben/history:markRead", {"peerId": "ann", "throughRevision": 1}, 403
        )
        site.ask(caller, "PUT", "/v1/users/ben/devices/phone/pushToken", {"token": "mine"}, 403)
        site.ask(
            caller,
            "POST",
            "/v1/messages:delete",
            {"messageId": "one", "senderId": "ann", "userId": "ben"},
            403,
        )
    site.ask("eve", "POST", "/v1/messages:delete", {"messageId": "one", "userId": "ben"}, 404)
    site.ask("ben", "POST", "/v1/pushEntries:lease", {}, 403)
    site.ask("ben", "PUT", "/v1/users/ben/devices/laptop/pushToken", {"token": "other device"}, 403)
    forged = {
        "messageId": "x",
        "userId": "ben",
        "contentType": _TEXT,
        "event": {"deleted": {"messageId": "one"}},
    }
    site.ask("eve", "POST", "/v1/messages", {"message": forged}, 400)


def _check_history(site: MessengerCluster) -> None:
    assert site.history() == ["five", "", "three", "2", "one"]
    assert site.history("&direction=HISTORY_DIRECTION_FORWARD") == ["one", "2", "three", "", "five"]
    assert site.unread() == 2
    assert not any(each.findings for each in site.admin.admin.check())


def test_messenger_data_survives_failover_and_restore_until_erasure(tmp_path: Path) -> None:
    async def story() -> None:
        async with AsyncExitStack() as stack:
            cluster = await stack.enter_async_context(Cluster(tmp_path / "old", auth=True))
            site = MessengerCluster(cluster, stack)
            _chat(site)
            _check_permissions(site)
            (abandoned,) = site.lease(leaseDuration="1s")
            await cluster.kill(await cluster.leader())
            (returned,) = site.lease(wait="30s", leaseDuration="1s")
            assert (abandoned["attempt"], returned["alert"]["senderId"]) == (1, "ann")
            _check_history(site)

            backup = tmp_path / "backup.kvraft"
            await run(
                "kvctl",
                "--endpoints",
                cluster.endpoints,
                *tls_flags(cluster.auth.admin_tls),
                "backup",
                "create",
                backup,
            )
            await cluster.kill(*(status.header.member_id for status in await cluster.statuses()))
            restored, _ = await restore(backup, cluster, tmp_path / "restored", "--accept-resurrection")
            site = MessengerCluster(await stack.enter_async_context(restored), stack)
            await asyncio.sleep(1)  # tokens from the second of the restore are refused
            site.log_in()
            _check_history(site)
            assert site.lease(wait="30s")[0]["token"]["token"] == "secret"
            site.send("six")
            assert (site.history()[0], site.unread()) == ("six", 3)

            kinds = [line["kind"] for line in site.admin.admin.export_user("ben")]
            assert [kinds.count(each) for each in ("conversation", "history_entry", "push_token")] == [
                1,
                6,
                1,
            ]
            site.admin.admin.erase_user("ben")
            site.admin.sessions.register_device("ben", "phone")
            assert not site.admin.history.conversations("ben").conversations
            assert not site.admin.push.tokens("ben").tokens
            assert len(site.admin.history.messages("ann", peer="ben").entries) == 6
            assert not any(each.findings for each in site.admin.admin.check())

    asyncio.run(story())
