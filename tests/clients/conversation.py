"""The messenger features, with every library. The driver's `converse` takes these steps:

1. Sets the recipient's history retention to 7 messages (`max_messages`), and the device's push `token`.
2. Long-polls the empty push feed for 300 ms (`waited_ms`).
3. Watches the recipient's presence until the first response (`watched`: the user in it).
4. Sends a payload for the unknown device "lost", in the pipeline and as a unary call with the idempotency
   `key` (`extra_devices`: that metadata of both errors).
5. Uploads `value`, sends it with `keep_history` and downloads it as the recipient (`file`).
6. Edits the message to `text`, and reads it from the recipient's history (`history`).
7. Leases the device's push entry (`token`).
"""

from __future__ import annotations

import json

from kvraft.testing import LocalCluster
from tests.clients.driver import Driver
from tests.clients.secured import connect


async def converses(driver: Driver, cluster: LocalCluster) -> None:
    """Every service of a messenger is callable, errors have their metadata, and events reach a receiver."""
    await connect(driver, cluster)
    device = {"user_id": "listener", "device_id": "phone"}
    await driver.do("register", **device)
    await driver.do("register", user_id="speaker", device_id="phone")
    file = "0123456789" * 30_000  # two chunks of a download
    said = await driver.do(
        "converse",
        **device,
        sender_id="speaker",
        message_id="m1",
        key="k" * 16,
        token="740f",
        value=file,
        text="edited",
    )
    assert said.pop("waited_ms") >= 250, "a pipeline ignores the wait"
    extra = [{"user_id": "listener", "device_id": "lost"}]
    assert [json.loads(each) for each in said.pop("extra_devices")] == [extra, extra]
    assert said == {
        "max_messages": 7,
        "watched": "listener",
        "file": file,
        "history": "edited",
        "token": "740f",
    }
    receiving = driver.begin("receive", **device)
    received = [await receiving.event(), await receiving.event()]
    assert [(each.get("edited"), each["text"]) for each in received] == [(None, "edited"), ("m1", "edited")]
    await receiving.stop()
