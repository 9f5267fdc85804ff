"""The pytest plugin that runs `tests/unit/cli` on Windows, in the place of `tests/conftest.py`."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from types import ModuleType

import pytest

PATIENCE_S = 120
_SHELL = "it uses a POSIX shell, signals or a pseudo-terminal"
_SERVERS = "it imports the commands of the servers"
SKIPPED_FILES = {
    "test_audit_files.py": _SERVERS,
    "test_bench.py": _SHELL,
    "test_hostile_arguments.py": "its arguments are longer than any command line of Windows",
    "test_inheritance.py": _SHELL,
    "test_input_limits.py": _SERVERS,
    "test_input_output.py": _SHELL,
    "test_lock_processes.py": _SHELL,
    "test_msg_worker.py": _SHELL,
    "test_process.py": _SHELL,
    "test_repeated_options.py": _SERVERS,
    "test_signals.py": _SHELL,
    "test_sources.py": "it starts etcd and Redis",
    "test_std_streams.py": _SHELL,
    "test_terminal.py": _SHELL,
}
"""`kvctl_cases` covers streams, locks, workers and Ctrl-C in the ways of Windows."""
SKIPPED_TESTS = {
    "test_a_backup_to_a_descriptor_is_whole_and_described": "there is no /dev/fd",
    "test_a_dry_run_names_each_bad_line_before_it_connects": "it needs a Python outside the checkout",
    "test_a_pipe_given_as_a_file_is_read_once": "there is no /dev/fd",
    "test_arguments_are_decoded_as_utf_8_or_hex": "an argument cannot have invalid bytes",
    "test_export_writes_through_symlinks_and_fifos": "Wine has neither",
    "test_script_prints_its_recorded_transcript[auth]": "the transcript has a path with slashes",
    "test_user_export_writes_to_stdout_or_a_private_file": "a file has no mode",
    **dict.fromkeys(
        (
            "test_a_command_that_fails_ends_the_watch",
            "test_ctrl_c_ends_a_watch_quietly",
            "test_elect_holds_leadership_until_interrupted",
            "test_interrupted_import_resumes_from_its_checkpoint",
            "test_lock_exits_128_plus_the_signal_that_killed_its_command",
            "test_receive_follow_prints_new_messages",
            "test_sigterm_stops_the_command_and_releases_the_lock",
            "test_the_command_is_killed_when_the_lock_is_lost",
        ),
        _SHELL,
    ),
}

# These tests run a node's services in their own process. Its modules import these, and do not use them here.
for name in ("fcntl", "resource", "termios"):
    sys.modules[name] = ModuleType(name)
sys.modules["resource"].RUSAGE_SELF = 0
time.tzset = lambda: None  # the transcripts select UTC, with which Wine has been started


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite-scripts", action="store_true")


def pytest_configure() -> None:
    from tests.unit.cli import served

    served.PATIENCE_S = PATIENCE_S  # under Wine, a busy machine takes half a minute to start kvctl


def pytest_report_header() -> list[str]:
    return [f"SKIPPED {file}: {reason}" for file, reason in SKIPPED_FILES.items()]


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    return collection_path.name in SKIPPED_FILES or None


def pytest_itemcollected(item: pytest.Function) -> None:
    if reason := SKIPPED_TESTS.get(item.name):
        item.add_marker(pytest.mark.skip(reason=reason))
