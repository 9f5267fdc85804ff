"""Commands that serve HTTP do it only where it is safe."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.process import exit_codes


@pytest.mark.parametrize("command", ["gateway", "console"])
@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (["--listen=0.0.0.0:8000"], "tokens would cross the network in plaintext"),
        (["--listen=here"], "--listen: 'here' is not host:port"),
        ([f"--tls-cert-file={Path(__file__)}"], "--tls-cert-file and --tls-key-file must be set together"),
    ],
)
def test_what_is_not_safe_is_refused(command: str, flags: list[str], problem: str) -> None:
    result = CliRunner().invoke(main, [command, "--endpoints=127.0.0.1:1", *flags])
    assert (result.exit_code, problem in result.output) == (exit_codes.USAGE, True), result.output
