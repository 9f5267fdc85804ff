"""The reference client passes the conformance kit, and fails it with each of 20 bugs."""

from __future__ import annotations

import importlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from clients.conformance import reference
from clients.conformance.kit.__main__ import main
from clients.conformance.kit.driver import Driver, Json, Violation
from clients.conformance.kit.run import Run
from clients.conformance.kit.scenarios import SCENARIOS

SOURCES = Path(reference.__file__).parent

BUGS = {
    "text_is_latin_1": (
        "outbox.sending",
        "payload=text.encode(),",
        'payload=text.encode("latin-1", "replace"),',
    ),
    "no_copy_to_sender": (
        "outbox.sending",
        'copy_to_sender=item.key[0] == "peer_id"',
        "copy_to_sender=False",
    ),
    "each_attempt_counts_as_the_first": (
        "outbox.beyond_deduplication",
        "request.message.request_receipt = True",
        "request.message.request_receipt, item.first_attempt_ms = True, self.now()",
    ),
    "conversations_wait_for_each_other": ("outbox.order", 'f"outbox {key}"', '"outbox"'),
    "backoff_restarts_when_the_socket_opens": (
        "closing.new_token.CREDENTIALS_INVALID",
        'self.phase = "open"\n',
        'self.phase, self.failures = "open", 0\n',
    ),
    "foreground_reconnects_after_a_stop": (
        "closing.final.SESSION_SUPERSEDED",
        "self.send(background=value)",
        "self.send(background=value); value or self.connect()",
    ),
    "token_is_refreshed_once": ("hello.token_refresh", "self.plan_refresh(frame.refreshed)", "pass"),
    "epoch_0_is_left_unset": (
        "hello.cursor_and_epoch",
        "previous_epoch=self.store.epoch,",
        "previous_epoch=self.store.epoch or None,",
    ),
    "cursor_has_32_bits": ("outbox.restore", "cursor(delivery.seq)", "cursor(delivery.seq & 0xFFFFFFFF)"),
    "cursor_jumps_only_forward": ("hello.cursor_jumps", "abs(seq - self.", "(seq - self."),
    "receipt_marks_one_message": (
        "deliveries.delivery_receipts",
        "update(message.receipt.message_ids)",
        "update(message.receipt.message_ids[:1])",
    ),
    "delivery_marker_falls": (
        "deliveries.delivery_markers",
        "max(self.delivered_revision, revision)",
        "revision",
    ),
    "cursor_passes_a_request": (
        "synchronization.advanced_cursor_behind_a_request",
        "self.has_reason or is",
        "is",
    ),
    "cursor_passes_a_write": ("synchronization.advanced_cursor_during_a_write", " or is_writing", ""),
    "removal_drops_one_marker": (
        "deliveries.member_who_left",
        "in membership.user_ids:",
        "in membership.user_ids[:1]:",
    ),
    "restore_reads_one_page": (
        "outbox.restore_with_short_pages",
        "found = yield from self.read_history(key, sent[0].revision - 1)",
        "found = (yield from self.list_history(history.ListHistoryRequest(**self.about(key)))).entries",
    ),
    "empty_page_ends_synchronization": (
        "synchronization.empty_page",
        "|= response.has_more",
        "|= response.has_more and bool(response.changes)",
    ),
    "edit_time_in_seconds": (
        "deliveries.edit_and_delete",
        "ToNanoseconds(), self.message.edit_time.ToNanoseconds()",
        "seconds, self.message.edit_time.seconds",
    ),
    "conversation_is_found_by_id_alone": (
        "deliveries.group_and_user_with_one_id",
        'else ("peer_id", peer)',
        'else ("peer_id", peer); key = next((k for k in self.store.conversations if k[1] == key[1]), key)',
    ),
    "own_reaction_is_never_removed": ("deliveries.own_reaction", "if own is not None and", "if own and"),
}
"""The scenario that catches each bug, the client's text and its replacement."""


class InProcess(Driver):
    def __init__(self, package: str) -> None:
        self.driver = importlib.import_module(f"{package}.driver").Driver()

    def exchange(self, command: Json) -> Json:
        return json.loads(json.dumps(self.driver.execute(command)))


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """An empty package that can be imported once."""
    path = tmp_path / "client_with_a_bug"
    path.mkdir()
    monkeypatch.syspath_prepend(tmp_path)
    yield path
    for module in [name for name in sys.modules if name.startswith(path.name)]:
        del sys.modules[module]


@pytest.mark.parametrize("name", SCENARIOS)
def test_reference_client_passes_each_conformance_scenario(name: str) -> None:
    SCENARIOS[name](Run(InProcess(reference.__name__)))


@pytest.mark.parametrize("bug", BUGS)
def test_the_kit_catches_a_bug(package: Path, bug: str) -> None:
    name, old, new = BUGS[bug]
    sources = {file.name: file.read_text() for file in SOURCES.glob("*.py")}
    assert sum(text.count(old) for text in sources.values()) == 1
    for file, text in sources.items():
        (package / file).write_text(text.replace(old, new))
    with pytest.raises(Violation):
        SCENARIOS[name](Run(InProcess(package.name)))


def test_reference_client_runs_as_a_conformance_driver(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(SOURCES.parents[2])
    assert main(["--only", "outbox.order", sys.executable, "-m", reference.__name__]) == 0
    assert capsys.readouterr().out.endswith("1 passed, 0 failed, 0 skipped\n")
