"""With an app's options unchanged, the chat SDK asks the server for the same rules as in earlier releases.

An option of the hello is opt-in for the server, but not for an app whose SDK sets it: a page that imports the
gateway's `chat.js` gets it with the upgrade. No other comparison sees that. A release's tests use a fake
gateway that ignores the option, and its bundle does not send it.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from kvraft.v1.device_pb2 import ConnectDeviceRequest
from tests.compat.libraries.sources import run
from tests.compat.releases import CURRENT, EARLIER, ROOT, Tree, extract

pytestmark = pytest.mark.needs("node", "releases")

SINCE = "0.7.0"
ADDED = {
    "advance_cursor": "test_convergence.py::test_apps_see_the_same_with_markers_and_advancing_cursors",
    "receipt_markers": "test_convergence.py::test_apps_see_the_same_with_markers_and_advancing_cursors",
    "stay_removed": "test_removal.py::test_removed_and_stolen_phones_stay_out",
}
"""The options that the SDK sets since that release. Each names the test in `tests/clients/chat` in which an
earlier app gets its documented results from real nodes, without a new setting or call."""


def hello_of(tree: Tree, directory: Path) -> dict[str, object]:
    sdk = shutil.copy(tree.path / "kvraft/gateway/static/chat.js", directory / "chat.mjs")
    frame = run("node", Path(__file__).with_name("chat_hello.mjs"), Path(sdk).as_uri())
    hello = ConnectDeviceRequest.FromString(bytes.fromhex(frame)).hello
    return {field.name: value for field, value in hello.ListFields()}


def differences(old: Tree, new: Tree, directory: Path) -> set[str]:
    return {name for name, _ in hello_of(old, directory).items() ^ hello_of(new, directory).items()}


@pytest.mark.parametrize("version", EARLIER[EARLIER.index(SINCE) :])
def test_the_sdk_sets_only_the_listed_options_for_an_earlier_app(version: str, tmp_path: Path) -> None:
    assert differences(extract(version), CURRENT, tmp_path) <= ADDED.keys()


def test_each_listed_option_names_a_test() -> None:
    for file, name in (each.split("::") for each in ADDED.values()):
        assert f"def {name}(" in (ROOT / "tests/clients/chat" / file).read_text()


def test_a_new_option_is_detected(tmp_path: Path) -> None:
    found = differences(extract("0.7.0"), extract("0.8.0"), tmp_path)
    assert found == {"advance_cursor", "receipt_markers", "stay_removed"}
