"""Every device of the chat SDK converges to the server's state, and no typed message is lost or repeated.

The story runs 5 devices against 2 secured cells, through faults of the network, apps, storage and cluster.
After each fault, every device must show the server's state. Every typed message must be in the history once
and in its device's order, or be shown as failed. The seed decides the actions and faults, but not their
timing. A differential test compares the SDK with and without delivery markers and advancing cursors.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.clients.chat import absence, build, differential, encrypted, reinstallation, story

pytestmark = [
    pytest.mark.needs("node"),
]


@pytest.mark.release(
    covered_by="clients/chat/test_conformance.py::test_chat_sdk_passes_each_conformance_scenario"
)
def test_devices_converge_after_each_fault(tmp_path: Path) -> None:
    asyncio.run(story.run(1, tmp_path, overlap=False))


@pytest.mark.release(
    covered_by="clients/chat/test_golden.py::test_devices_read_their_history_and_waiting_messages_and_send"
)
def test_encrypted_messages_are_read_or_their_senders_know(tmp_path: Path) -> None:
    build.example()
    asyncio.run(encrypted.run(1, tmp_path))


@pytest.mark.release(
    covered_by="clients/chat/test_package.py::test_lint_types_and_unit_tests_pass_and_the_bundle_is_current"
)
def test_a_reinstalled_app_reads_only_the_messages_that_were_waiting(tmp_path: Path) -> None:
    build.example()
    asyncio.run(reinstallation.run(tmp_path))


def test_absent_devices_return_to_the_same_conversations(tmp_path: Path) -> None:
    build.example()
    asyncio.run(absence.run(tmp_path))


def test_apps_see_the_same_with_markers_and_advancing_cursors(tmp_path: Path) -> None:
    asyncio.run(differential.run(1, tmp_path, steps=1, faults=["lost_connection", "move", "block"]))


@pytest.mark.release(covered_by="test_apps_see_the_same_with_markers_and_advancing_cursors")
def test_apps_see_the_same_after_each_fault(tmp_path: Path) -> None:
    asyncio.run(differential.run(1, tmp_path, steps=1))


@pytest.mark.nightly(covered_by="test_apps_see_the_same_with_markers_and_advancing_cursors")
@pytest.mark.parametrize("seed", range(2, 6))
def test_apps_see_the_same_with_more_seeds(seed: int, tmp_path: Path) -> None:
    asyncio.run(differential.run(seed, tmp_path, steps=4))


@pytest.mark.nightly(covered_by="test_apps_see_the_same_with_markers_and_advancing_cursors")
@pytest.mark.parametrize("mutant", differential.MUTANTS)
def test_the_differential_test_catches_a_mutant(mutant: str, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"^--- without the modes"):
        asyncio.run(differential.run(1, tmp_path, steps=1, faults=["lost_connection"], mutant=mutant))


@pytest.mark.nightly(covered_by="test_devices_converge_after_each_fault")
@pytest.mark.parametrize("seed", range(2, 8))
def test_devices_converge_after_overlapping_faults(seed: int, tmp_path: Path) -> None:
    asyncio.run(story.run(seed, tmp_path, overlap=True))
