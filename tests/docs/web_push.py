"""Stands in for the part of Web Push inside the browser, whose own would contact its vendor's service."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import urlsplit

from tests.cluster.support.harness import eventually
from tests.unit.push.mocks import WebPush, unb64

SUBSCRIBE = """PushManager.prototype.subscribe = async ({ applicationServerKey }) =>
    JSON.parse(await subscribeAtMock(applicationServerKey));"""
SHOWN = """async () => {
    const registrations = await navigator.serviceWorker.getRegistrations();
    const lists = await Promise.all(registrations.map((each) => each.getNotifications()));
    return lists.flat().map(({ title, body }) => [title, body]).sort();
}"""
PUSH = {"service": "pushMessaging"}


class PushService:
    """Connects the subscriptions of one profile to the mock."""

    def __init__(self, mock: WebPush, profile: Any) -> None:
        self._mock, self._profile, self.token = mock, profile, ""

    async def install(self) -> PushService:
        def subscribe(key: str) -> str:
            self.token = self.token or self._mock.register(unb64(key))
            return self.token

        await self._profile.grant_permissions(["notifications"])
        await self._profile.expose_function("subscribeAtMock", subscribe)
        await self._profile.add_init_script(f"if (globalThis.PushManager) {SUBSCRIBE}")
        return self

    async def received(self, message_id: str | None = None) -> dict:
        """Waits until the mock has decrypted the notification of this message, or any, and returns it.
        The ID of an update is empty."""

        def matching() -> list[dict]:
            return [
                each
                for each in self._mock.delivered[self.token]
                if message_id in (None, each.get("messageId", ""))
            ]

        async def has_arrived() -> bool:
            return bool(matching())

        await eventually(has_arrived, "the push service has a message")
        return matching()[0]

    async def deliver(self, page: Any, message: dict, *, unregisters: bool = False) -> None:
        """Passes a message to the service worker, and waits for its handler. `page` is any of its origin."""
        session, found, events = await self._profile.new_cdp_session(page), [], []

        async def is_known() -> bool:
            return bool(found)

        async def is_handled() -> bool:
            if unregisters:  # Chromium records no events without a registration
                return await page.evaluate("navigator.serviceWorker.getRegistrations()") == []
            return "Push event completed" in events

        session.on(
            "ServiceWorker.workerRegistrationUpdated",
            lambda event: found.extend(each for each in event["registrations"] if not each["isDeleted"]),
        )
        session.on(
            "BackgroundService.backgroundServiceEventReceived",
            lambda event: events.append(event["backgroundServiceEvent"]["eventName"]),
        )
        await session.send("ServiceWorker.enable")
        await session.send("BackgroundService.setRecording", {**PUSH, "shouldRecord": True})
        await session.send("BackgroundService.startObserving", PUSH)
        await eventually(is_known, "the browser lists the service worker")
        origin, registration = f"http://{urlsplit(page.url).netloc}", found[0]["registrationId"]
        await session.send(
            "ServiceWorker.deliverPushMessage",
            {"origin": origin, "registrationId": registration, "data": json.dumps(message)},
        )
        await eventually(is_handled, "the service worker has handled the message")
        await session.send("BackgroundService.clearEvents", PUSH)  # the next observer would get them again
        await session.detach()

    async def shows(self, page: Any, *expected: list[str]) -> None:
        """Does not poll: listing the notifications makes Chromium forget one that it is about to display."""
        shown = await page.evaluate(SHOWN)
        assert shown == sorted(expected), shown
