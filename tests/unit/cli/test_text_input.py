"""Transactions and audit exports as editors and shells write them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.cli.served import Served


def test_txn_accepts_utf_16_input(served: Served) -> None:
    result = served.run("txn", stdin='missing("k")\r\n\r\nput k "é\r!"\r\n'.encode("utf-16"))
    assert (result.exit_code, result.stderr) == (0, "")
    with served.client() as client:
        assert client.kv.get(b"k").kv.value == "é\r!".encode()


def test_a_stray_blank_line_in_a_transaction_is_refused(served: Served) -> None:
    served.run("put", "k", "precious")
    result = served.run("txn", stdin=b'missing("k")\n\n\nput k v\n')
    assert (result.exit_code, served.run("get", "k").stdout) == (2, "precious\n")
    assert "success branch is empty" in result.stderr
    assert served.run("txn", stdin=b"\nput a 1\n\nput b 2\n").exit_code == 2


def test_a_repeated_field_of_a_transaction_is_rejected(served: Served) -> None:
    result = served.run("txn", "--json", stdin=b'{"compare":[{"key":"k","version":1}],"compare":[]}')
    assert (result.exit_code, "`compare` occurs twice" in result.stderr) == (2, True)


def test_audit_verify_tolerates_blank_lines(served: Served, tmp_path: Path) -> None:
    served.run("device", "add", "ann", "phone")
    served.run("user", "erase", "ann", "--yes")
    exported, file = served.run("audit", "export").stdout, tmp_path / "audit.jsonl"
    for text, code in ((exported, 0), (exported.replace('"sha256": "', '"sha256": "00'), 1)):
        file.write_text(f"\n{text}\n", encoding="utf-16", newline="\r\n")
        assert served.run("audit", "verify", str(file)).exit_code == code


@pytest.mark.skipif(
    not sys.prefix.isascii(), reason="in that locale, Python loads no extension from this path"
)
@pytest.mark.parametrize(
    ("flags", "text"),
    [(["--json"], '{"success": [{"put": {"key": "clé", "value": "voilà"}}]}'), ([], '\nput clé "voilà"\n')],
)
def test_a_transaction_is_utf_8_in_an_ascii_locale(served: Served, flags: list[str], text: str) -> None:
    environment = {**served.environment, "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    command = [sys.executable, "-m", "kvctl", "txn", *flags]
    subprocess.run(command, input=text.encode(), env=environment, check=True, timeout=60)
    with served.client() as client:
        assert client.kv.get("clé".encode()).kv.value == "voilà".encode()


def test_a_json_transaction_in_another_encoding_is_rejected_with_the_line(served: Served) -> None:
    result = served.run("txn", "--json", stdin='{"success":\n["é"]}'.encode("latin-1"))
    assert (result.exit_code, "line 2: invalid byte 0xe9 in column 3" in result.stderr) == (2, True)


def test_an_invalid_key_set_or_token_is_rejected_with_its_file(served: Served, tmp_path: Path) -> None:
    file = tmp_path / "input"
    file.write_text('{"keys": [\n{},]}')
    result = served.run("issuer", "set", "login", str(file), "--audience", "chat")
    assert result.exit_code == 2
    assert f"{file} is not a JSON Web Key Set: line 2, column 3" in result.stderr
    assert f"{file}: the token is empty or" in served.run("--token-file", str(file), "get", "k").stderr
