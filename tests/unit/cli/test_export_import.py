"""Keys leave a cluster and come back as they were."""

from __future__ import annotations

import gzip
import json
import os
from pathlib import Path

import pytest

from tests.support.fakes.kv_server import FakeNode
from tests.unit.cli.conftest import Run

KEYS = {
    b"a/1": b"text",
    b"a/\xff": b"\x00\xfe",
    b"b": b"",
    b"c\x9b\xe2\x80\xae": "\u202e\x1b[2J".encode(),
    b"\x00": b"\n",
}


@pytest.mark.parametrize("name", ["keys.jsonl", "keys.jsonl.gz"])
def test_export_and_import_round_trip_exactly(run: Run, node: FakeNode, tmp_path: Path, name: str) -> None:
    for key, value in KEYS.items():
        node.put(key, value)
    file = tmp_path / name
    assert run("export", "-f", str(file)).stderr == f"{len(KEYS)} keys\n"
    data = gzip.decompress(file.read_bytes()) if name.endswith(".gz") else file.read_bytes()
    assert all(char.isprintable() or char == "\n" for char in data.decode())
    node.keys.clear()
    assert run("import", str(file), "--dry-run").stdout == f"{len(KEYS)} keys would be stored, 0 skipped\n"
    assert not node.keys
    assert run("import", str(file)).stdout == f"{len(KEYS)} keys stored, 0 skipped\n"
    assert {key: kv.value for key, kv in node.keys.items()} == KEYS
    assert [each.name for each in tmp_path.iterdir()] == [name]


def test_prefix_is_exported_and_imported_through_a_pipe(run: Run, node: FakeNode) -> None:
    for key, value in KEYS.items():
        node.put(key, value)
    exported = run("export", "--prefix", "a/")
    assert [json.loads(line) for line in exported.stdout.splitlines()] == [
        {"key": "a/1", "value": "text"},
        {"key_b64": "YS//", "value_b64": "AP4="},
    ]
    node.keys.clear()
    answer = json.loads(run("import", "-", "-o", "json", stdin=exported.stdout_bytes).stdout)
    assert answer == {
        "lines": 2,
        "stored": 2,
        "skipped": 0,
        "leased": 0,
        "expiring": 0,
        "expired": 0,
        "dry_run": False,
    }
    assert set(node.keys) == {b"a/1", b"a/\xff"}


def test_ls_output_can_be_imported(run: Run, node: FakeNode) -> None:
    node.put(b"k\xff", b"v\xff")
    listed = run("ls", "-o", "json").stdout_bytes
    node.keys.clear()
    assert run("import", "-", stdin=listed).exit_code == 0
    assert node.keys[b"k\xff"].value == b"v\xff"


BAD = [
    b"{",
    b"[]",
    b'{"key":"k","value":"new","value_b64":"b2xk"}',
    b'{"key":"k","value":"new","value":"old"}',
    b'{"key":"k","value":"v","ttl_s":true}',
    b'{"key":"k","value":"caf\xe9"}',
    b'{"key":"Zm9v","create_revision":2,"mod_revision":2,"version":1,"value":"YmFy"}',
    b"{}",
    b'{"key":"","value":""}',
    b'{"key":"k","value":"\\ud83d"}',
    b'{"key":"k","value_b64":"?"}',
    b"\xff",
]


@pytest.mark.parametrize("bad", BAD)
def test_import_reports_a_bad_line_and_how_to_resume(run: Run, node: FakeNode, bad: bytes) -> None:
    lines = b'{"key":"a","value":"1"}\n' + bad + b'\n{"key":"b","value":"2"}\n'
    stopped = run("import", "-", stdin=lines)
    assert stopped.exit_code == 2
    assert "line 2: " in stopped.stderr
    assert "1 lines were processed; resume with --from-line 2" in stopped.stderr
    assert set(node.keys) == {b"a"}
    skipped = run("import", "-", "--from-line", "2", "--bad-lines", "skip", stdin=lines)
    assert skipped.stdout == "1 keys stored, 1 skipped\n"
    assert set(node.keys) == {b"a", b"b"}


def test_export_writes_through_symlinks_and_fifos(run: Run, node: FakeNode, tmp_path: Path) -> None:
    node.put(b"k", b"v")
    line = b'{"key":"k","value":"v"}\n'
    (tmp_path / "file").write_bytes(b"old")
    (tmp_path / "link").symlink_to("file")
    assert run("export", "-f", str(tmp_path / "link")).exit_code == 0
    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "file").read_bytes() == line
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    assert run("export", "-f", str(tmp_path / "pipe")).exit_code == 0
    assert os.read(reader, 100) == line
    os.close(reader)
    assert (tmp_path / "pipe").is_fifo()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["file", "link", "pipe"]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_import_tolerates_gzip_crlf_and_ignored_fields_on_stdin(
    run: Run, node: FakeNode, encoding: str
) -> None:
    text = '\r\n{"Key":17,"VALUE":1.50,"ttl":5}\r\n{"key_hex":"31ff","value":"é"}\r\n{"key":"x","value":""}'
    result = run(
        "import", "-", "--prefix=1", "--ignore-field=ttl", stdin=gzip.compress(text.encode(encoding))
    )
    assert {key: kv.value for key, kv in node.keys.items()} == {b"17": b"1.50", b"1\xff": "é".encode()}
    assert result.exit_code == 0


@pytest.mark.parametrize("policy", ["stop", "skip"])
def test_an_unknown_field_stops_the_import(run: Run, node: FakeNode, policy: str) -> None:
    result = run("import", "-", f"--bad-lines={policy}", stdin=b'{"key":"k","value":"v","ttl":5}')
    assert result.exit_code == 2
    assert "line 1 has unknown fields: `ttl`" in result.stderr
    assert not node.keys


def test_no_lines_are_reported_as_done_that_were_not_stored(run: Run) -> None:
    lines = b'{"key":"a","value":"1"}\n{\n'
    assert "--from-line" not in run("import", "-", "--dry-run", stdin=lines).stderr
    assert run("import", "-", "--from-line=9", stdin=lines).exit_code == 2
