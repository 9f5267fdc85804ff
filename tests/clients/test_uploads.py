"""The chat SDK and tus-js-client upload through a link that is cut, and from a page of another origin."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import quote

import pytest

from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import Front, secured_front
from tests.cluster.support.media_site import content
from tests.compat.releases import unpack
from tests.docs.blocks import ROOT

pytestmark = pytest.mark.needs("node")

BUNDLE = Path("kvraft/gateway/static/chat.js")
ANN = "auth0|ann(1)"
IN_THE_BROWSER = """async ([url, userId, token]) => {
    const file = new File([new Uint8Array(3e6).fill(7)], "photo.png", { type: "image/png" });
    const location = await new Promise((resolve, onError) => {
        const upload = new tus.Upload(file, {
            endpoint: `${url}/v1/users/${encodeURIComponent(userId)}/media`,
            headers: { Authorization: `Bearer ${token}` },
            chunkSize: 1e6,
            onChunkComplete: (_, offset) => offset === 1e6 && upload.abort().then(() => upload.start()),
            onSuccess: () => resolve(upload.url),
            onError,
        });
        upload.start();
    });
    const stored = await fetch(location, { headers: { Authorization: `Bearer ${token}` } });
    const { connect } = await import("./sdk.mjs");
    const chat = await connect({ url, deviceId: "browser", getToken: () => token });
    const bob = chat.conversation({ peerId: "bob" });
    const id = await bob.send({ file });
    const message = await new Promise((resolve) => bob.timeline.subscribe(() => {
        const found = bob.timeline.get().messages.find((each) => each.id === id);
        if (found && found.status !== "pending") resolve(found);
    }));
    const missing = await chat.download({ uri: "kvraft://media/bob/f" }).catch(({ reason }) => reason);
    return [(await stored.blob()).size, message.status, (await chat.download(message.file)).size, missing];
}"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("uploads")
    shutil.copytree(Path(__file__).with_name("uploads"), directory, dirs_exist_ok=True)
    subprocess.run(["npm", "ci", "--no-audit", "--ignore-scripts"], cwd=directory, check=True)
    shutil.copy(ROOT / BUNDLE, directory / "sdk.mjs")
    return directory


@dataclass
class UploadProject:
    project: Path
    gateway: Front
    token: str = ""
    origin: str = ""
    cluster: LocalCluster | None = None

    def register(self) -> None:
        for user_id in (quote(ANN), "bob"):
            assert self.gateway.ask("PUT", f"/v1/users/{user_id}/devices/phone", {}).status == 200

    def upload(self, client: str, data: bytes, **link: int) -> dict[str, Any]:
        """Checks that the file has arrived, and returns what upload.mjs prints."""
        (self.project / "file").write_bytes(data)
        options = {"client": client, "port": self.gateway.port, "userId": ANN, "token": self.token}
        command = ["node", "upload.mjs", json.dumps({**options, "path": "file", "bytesPerS": 5e6, **link})]
        done = subprocess.run(command, cwd=self.project, stdout=subprocess.PIPE, timeout=600, check=True)
        outcome = json.loads(done.stdout)
        print(outcome)
        path = f"/v1/users/{quote(ANN)}/media/{outcome['mediaId']}"
        is_intact = self.gateway.ask("GET", f"{path}/content").body == data
        assert is_intact
        assert self.gateway.ask("GET", path).json["media"]["fileName"] == "Grüße.mp4"
        return outcome

    def delivered_name(self, message_id: str) -> str:
        deliveries = self.gateway.ask("GET", "/v1/users/bob/devices/phone/messages").json["deliveries"]
        (message,) = (each["message"] for each in deliveries if each["message"]["messageId"] == message_id)
        return message["media"].get("fileName", "")


@pytest.fixture(scope="module")
def site(project: Path) -> Iterator[UploadProject]:
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=project)) as pages:
        Thread(target=pages.serve_forever, daemon=True).start()
        origin = f"http://127.0.0.1:{pages.server_port}"
        with (
            LocalCluster(1, auth=True) as cluster,
            secured_front(cluster, f"--allow-origin={origin}") as gateway,
        ):
            site = UploadProject(project, gateway, cluster.user_token(ANN), origin, cluster)
            site.register()
            yield site
        pages.shutdown()


@pytest.mark.parametrize("client", [pytest.param("./sdk.mjs", id="sdk"), "tus"])
@pytest.mark.parametrize(
    "link",
    [
        pytest.param({"cutAfterBytes": 1_250_000}, id="scaled"),
        pytest.param({"bytesPerS": 125_000, "cutAfterMs": 10_000}, id="real_time", marks=pytest.mark.nightly),
    ],
)
@pytest.mark.release(covered_by="test_the_guides_recipe_outlasts_a_token_and_the_limit_on_concurrent_uploads")
def test_20_mb_upload_survives_a_cut_connection(
    site: UploadProject, client: str, link: dict[str, int]
) -> None:
    """At 1 Mbit/s, 10 s carry 1.25 MB."""
    outcome = site.upload(client, content(20_000_000), **link)
    assert outcome["cuts"] >= 15
    assert outcome["sentBytes"] < 30_000_000


def test_the_guides_recipe_outlasts_a_token_and_the_limit_on_concurrent_uploads(site: UploadProject) -> None:
    (recipe,) = re.findall(
        r"```js\n(const upload = .*?)```", (ROOT / "docs/guides/media.md").read_text(), re.S
    )
    assert site.gateway.ask("PUT", "/v1/users/ann/devices/phone", {}).status == 200
    tokens = {
        "expiring": site.cluster.user_token("ann", lifetime_s=4),
        "lasting": site.cluster.user_token("ann"),
    }
    command = ["node", "recipe.mjs", json.dumps({"recipe": recipe, "port": site.gateway.port, **tokens})]
    outcome = json.loads(subprocess.check_output(command, cwd=site.project, timeout=600))
    assert {401, 429} <= set(outcome["statuses"])
    assert outcome["created"] == 12  # none has started again
    for index, uri in enumerate(outcome["uris"]):
        path = f"/v1/users/ann/media/{uri.removeprefix('kvraft://media/ann/')}/content"
        assert site.gateway.ask("GET", path).body == bytes([index]) * 10_000


def test_an_empty_file_arrives_with_its_name(site: UploadProject) -> None:
    assert site.delivered_name(site.upload("./sdk.mjs", b"")["mediaId"]) == "Grüße.mp4"
    site.upload("tus", b"")


@pytest.mark.needs("node", "releases")
def test_the_released_sdk_uploads(site: UploadProject) -> None:
    unpack("0.4.0", site.project, BUNDLE)
    shutil.copy(site.project / BUNDLE, site.project / "released.mjs")
    assert site.upload("./released.mjs", content(300_000))["downloadedBytes"] == 300_000


@pytest.mark.needs("node", "chromium")
def test_a_page_of_another_origin_uploads(site: UploadProject) -> None:
    from tests.docs.messenger import Browser

    async def story() -> None:
        async with AsyncExitStack() as stack:
            page = await (await Browser.launch(stack)).new_page()
            await page.goto(site.origin)
            await page.add_script_tag(url="node_modules/tus-js-client/dist/tus.js")
            arguments = [f"http://{site.gateway.address}", ANN, site.token]
            assert await page.evaluate(IN_THE_BROWSER, arguments) == [3e6, "sent", 3e6, "MEDIA_NOT_FOUND"]

    asyncio.run(story())
