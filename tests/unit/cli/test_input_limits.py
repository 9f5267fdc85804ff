"""An input beyond a limit is refused with its name and the limit, and the largest valid one is accepted."""

from __future__ import annotations

import base64
import gzip
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvctl.import_export import message_import, message_lines
from kvctl.import_export.json_lines import BadLineError, Fields
from kvraft.api.limits import VALUE_BYTES_MAX
from kvraft.commands.main import main as kvraft
from tests.unit.cli.served import Served

LARGE_BYTES = 40 << 20
NODE = "--node-id 1 --cluster-name a --data-dir data --initial-member 1=127.0.0.1:1,127.0.0.1:2"


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with Path("large").open("wb") as file:
        file.truncate(LARGE_BYTES)
    Path("deep.toml").write_text("a = " + "[" * 5_000)
    Path("deep.json").write_text("[" * 5_000 + "]" * 5_000)


def test_a_large_file_is_refused(served: Served) -> None:
    for command, limit in {
        "put k --file large": 1 << 20,
        "cas k --file large --expect 0": 1 << 20,
        "--token-file large get k": 1 << 20,
        "token renew large": 1 << 20,
        "--ca-file large get k": 8 << 20,
        "issuer set login large --audience chat": 8 << 20,
        "backup verify deep.json --encryption-key large": 8 << 20,
        "shard apply large": 32 << 20,
        "audit verify large": 16 << 20,
    }.items():
        result = served.run(*command.split())
        assert result.exit_code == 2, command
        assert result.stderr.startswith("kvctl: large"), command
        assert f"the limit is {limit:,}" in result.stderr, command


def test_large_stdin_is_refused(served: Served) -> None:
    for command, limit in {
        "put k": 1 << 20,
        "msg send a b": 64 << 10,
        "msg edit a b m -": 64 << 10,
        "txn": 32 << 20,
    }.items():
        result = served.run(*command.split(), stdin=bytes(LARGE_BYTES))
        assert result.exit_code == 2, command
        assert f"stdin: too large: the limit is {limit:,} bytes" in result.stderr, command


def test_an_import_names_a_long_line_and_the_format(served: Served) -> None:
    Path("array.gz").write_bytes(gzip.compress(b"[" + b"{}," * (6 << 20) + b"{}]", 1))
    for command in ("import", "msg import", "msg import --history"):
        result = served.run(*command.split(), "array.gz", "--bad-lines=skip")
        assert result.exit_code == 2, command
        assert "array.gz: line 1 is too long" in result.stderr, command
        assert "JSON Lines" in result.stderr, command


def test_an_import_of_messages_reads_few_long_lines_ahead() -> None:
    assert len(message_import._read_chunk(iter(["x" * (1 << 20)] * 100))) == 2


@pytest.mark.parametrize(
    ("field", "cause"), [("text", "the text has 70,000 bytes"), ("conversation", "the limit is 8,192")]
)
def test_an_oversized_message_is_refused_before_it_waits_in_memory(field: str, cause: str) -> None:
    line = json.dumps({"id": "m", "from": "a", "to": "b", "text": "", field: "x" * 70_000})
    with pytest.raises(BadLineError, match=cause):
        message_lines.parse(Fields.parse(line, message_lines.FIELDS))


def test_a_transaction_with_too_many_or_too_long_lines_is_refused(served: Served) -> None:
    assert "too many lines" in served.run("txn", stdin=b"\n" + b"get k\n" * 100_000).stderr
    assert "line 2 of stdin is too long" in served.run("txn", stdin=b"\nput k " + b"x" * (6 << 20)).stderr


def test_the_largest_value_fits_in_every_spelling(served: Served) -> None:
    value = b"\x01" * VALUE_BYTES_MAX
    line = {"key": "import", "value": value.decode(), "value_b64": base64.b64encode(value).decode()}
    document = {"success": [{"put": {"key": "json", "value": value.decode()}}]}
    served.run("put", "raw", stdin=value)
    served.run("import", "-", stdin=json.dumps(line).encode("utf-16"))
    served.run("txn", "--json", stdin=json.dumps(document).encode("utf-16"))
    served.run("txn", stdin=b'\nput text "' + rb"\x01" * len(value) + b'"\n')
    with served.client() as client:
        for key in (b"raw", b"import", b"json", b"text"):
            assert client.kv.get(key).kv.value == value, key


def test_a_restore_refuses_a_large_key() -> None:
    command = f"restore deep.json {NODE} --accept-resurrection --encryption-key large"
    result = CliRunner().invoke(kvraft, command.split())
    assert (result.exit_code, result.stderr) == (
        2,
        "kvraft: large: too large: the limit is 8,388,608 bytes\n",
    )


@pytest.mark.parametrize(
    ("command", "deep"),
    [
        ("config check --config", "deep.toml"),
        (f"config check {NODE} --initial-auth-file", "deep.json"),
        # `make test-client` lacks the extras of these servers.
        *(
            pytest.param(command, "deep.toml", marks=pytest.mark.acceptance)
            for command in (
                "gateway --check --config",
                "gateway --check --endpoints 127.0.0.1:1 --policy-file",
                "push check --config",
            )
        ),
    ],
)
def test_a_server_refuses_a_large_or_deep_file(command: str, deep: str) -> None:
    for name, cause in (("large", "too large: the limit is"), (deep, "at most 100 levels")):
        result = CliRunner().invoke(kvraft, [*command.split(), name])
        assert result.exit_code == 2
        assert f"{name}: " in result.stderr
        assert cause in result.stderr
