"""The scripts, with every library whose tools are here."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from kvraft.testing import LocalCluster
from tests.clients import conversation, counters, earlier_attempts, receivers, scripts, stream_ends
from tests.clients.driver import Driver
from tests.clients.languages import LANGUAGES, QUICK_IN_THE_GATE, Language
from tests.clients.secured import secured_cluster

PATIENCE_S = 150.0
"""Nodes that were killed take a while to start where the machine is busy."""
FAULTS = (signal.SIGKILL, signal.SIGKILL, signal.SIGKILL, signal.SIGSTOP)

quick_in_the_gate = pytest.mark.parametrize("language", QUICK_IN_THE_GATE, indirect=True)


@pytest.fixture(scope="module", params=[each.parameter for each in LANGUAGES.values()])
def language(request: pytest.FixtureRequest) -> Language:
    language: Language = request.param
    language.make()
    return language


@pytest.fixture(scope="module")
def cluster(language: Language) -> Iterator[LocalCluster]:
    """One for each language: the scripts send the same messages, which a second time would be duplicates."""
    with secured_cluster() as cluster:
        yield cluster


def play(language: Language, script: Callable[..., Awaitable[None]], *arguments: object) -> None:
    async def play() -> None:
        async with asyncio.timeout(PATIENCE_S), Driver(language.run) as driver:
            await script(driver, *arguments)

    asyncio.run(play())


@pytest.mark.release(covered_by="test_library_retries_unanswered_calls")
def test_library_survives_leader_failures(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.outlives(FAULTS), cluster)


def test_library_retries_unanswered_calls(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.repeats_what_was_not_answered, cluster)


def test_library_increments_exactly_once(language: Language, cluster: LocalCluster) -> None:
    play(language, counters.counts_over_a_lossy_link, cluster)


@quick_in_the_gate
def test_library_touches_a_key(language: Language, cluster: LocalCluster) -> None:
    play(language, counters.touches, cluster)


@quick_in_the_gate
def test_library_batches_increments_and_touches_for_the_leader(language: Language) -> None:
    play(language, counters.batches_for_the_leader)


@quick_in_the_gate
def test_library_handles_a_device_takeover(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.is_taken_over, cluster)


@quick_in_the_gate
def test_a_worker_gets_past_a_poison_message(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.gets_past_a_poison_message, cluster)


def test_an_error_says_whether_it_was_applied(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.says_whether_it_was_applied, cluster)


def test_write_reported_as_not_applied_is_not_applied(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.keeps_its_word, cluster)


@quick_in_the_gate
def test_library_is_limited_to_its_permissions(language: Language, cluster: LocalCluster) -> None:
    play(language, scripts.has_its_rights_and_no_more, cluster)


def test_a_library_has_the_features_of_a_messenger(language: Language, cluster: LocalCluster) -> None:
    play(language, conversation.converses, cluster)


@pytest.mark.parametrize("route", [pytest.param("nodes", marks=pytest.mark.release), "follower", "gateway"])
def test_an_end_user_follows_the_leader(language: Language, cluster: LocalCluster, route: str) -> None:
    play(language, receivers.follows_the_leader, cluster, route)


@quick_in_the_gate
def test_a_receiver_outlives_its_token(language: Language, cluster: LocalCluster, tmp_path: Path) -> None:
    play(language, receivers.outlives_its_token, cluster, tmp_path)


@pytest.mark.sampled
def test_a_client_receives_after_a_restore(language: Language, tmp_path: Path) -> None:
    play(language, receivers.receives_after_a_restore, tmp_path)


def test_writes_in_flight_at_the_end_of_a_stream_are_unknown(language: Language) -> None:
    play(language, stream_ends.writes_in_flight_are_unknown)


def test_a_refusal_does_not_settle_an_earlier_attempt(language: Language) -> None:
    play(language, earlier_attempts.unknown_outcomes_stay_unknown)
