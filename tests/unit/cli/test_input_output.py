"""One rule for the files and streams of all commands."""

from __future__ import annotations

import asyncio
import gzip
import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvctl.arguments.command_lines import split_exec
from kvctl.process.files import STDOUT, open_output
from kvraft.client.media.local import content_of, output_to
from tests.support.fakes.kv_server import FakeNode, FakeServer
from tests.unit.backup.test_file import parts, written
from tests.unit.cli.conftest import Run
from tests.unit.cli.served import Served
from tests.unit.cli.test_std_streams import shell

VALUE = b"\xff\r\n\x00"


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    "arguments",
    ["--raw", "--to-file /dev/stdout", "--to-file link", "--to-file /dev/stderr 2>&1"],
)
def test_output_is_appended_to_a_redirected_file(server: FakeServer, node: FakeNode, arguments: str) -> None:
    node.put(b"k", VALUE)
    Path("link").symlink_to("/dev/stdout")
    result = shell(server, f"echo a > log; (echo b; $K get k {arguments}; echo c) >> log")
    assert result.stderr == ""
    assert Path("log").read_bytes() == b"a\nb\n" + VALUE + b"c\n"


@pytest.mark.parametrize("prefix", ["/dev", "/proc/self", "/proc/thread-self"])
def test_a_descriptor_is_written_at_its_position(prefix: str) -> None:
    async def download(path: Path) -> None:
        async with output_to(path) as out:
            out.write(b"c")

    with Path("log").open("wb", buffering=0) as log:
        path = Path(f"{prefix}/fd/{log.fileno()}")
        log.write(b"a")
        with open_output(path) as out:
            out.write(b"b")
        asyncio.run(download(path))
        log.write(b"d")
    assert Path("log").read_bytes() == b"abcd"


def test_stdout_is_written_before_the_next_step(monkeypatch: pytest.MonkeyPatch) -> None:
    with Path("log").open("w") as log, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", log)
        with open_output(STDOUT) as out:
            out.write(VALUE)
        assert Path("log").read_bytes() == VALUE


def test_a_descriptor_that_the_shell_has_not_opened_is_refused(server: FakeServer, node: FakeNode) -> None:
    node.put(b"k", VALUE)
    result = shell(server, "$K export -f /dev/fd/4")
    assert (result.returncode, "/dev/fd/4 is not open" in result.stderr) == (2, True)


@pytest.mark.parametrize("name", ["new/", "new/.", "old/"])
@pytest.mark.parametrize("command", ["get k --to-file", "export -f", "diagnose", "backup create"])
def test_a_name_of_a_directory_is_not_taken_for_a_file(served: Served, command: str, name: str) -> None:
    served.run("put", "k", "v")
    Path("old").write_text("mine")
    result = served.run(*command.split(), name)
    assert (result.exit_code, "names a directory" in result.stderr) == (2, True)
    assert (os.listdir(), Path("old").read_text()) == (["old"], "mine")


def test_the_library_takes_no_name_of_a_directory_for_a_file() -> None:
    async def download() -> None:
        async with output_to("new/") as out:
            out.write(VALUE)

    with pytest.raises(IsADirectoryError):
        asyncio.run(download())
    assert os.listdir() == []


def test_a_copy_of_stdout_carries_only_the_data(server: FakeServer) -> None:
    shell(server, "$K diagnose /dev/fd/3 > bundle 3>&1")
    assert gzip.decompress(Path("bundle").read_bytes())


def test_a_neighboring_file_is_left_alone(run: Run, node: FakeNode) -> None:
    node.put(b"k", VALUE)
    Path("out.part").write_text("mine")
    assert run("get", "k", "--to-file", "out").exit_code == 0
    assert {each.name: each.read_bytes() for each in Path().iterdir()} == {"out": VALUE, "out.part": b"mine"}


def test_a_dash_as_an_output_file_is_stdout(run: Run, node: FakeNode) -> None:
    node.put(b"k", VALUE)
    assert run("get", "k", "--to-file", "-").stdout_bytes == VALUE
    assert not Path("-").exists()


def test_a_dash_as_an_input_file_is_stdin_even_if_that_file_exists(run: Run, node: FakeNode) -> None:
    Path("-").write_bytes(b"file")
    for key, name in enumerate(("-", "./-", "/dev/stdin")):
        run("put", str(key), "--file", name, stdin=VALUE)
    assert [each.value for each in node.keys.values()] == [VALUE, b"file", VALUE]


def test_stdin_serves_only_one_argument(run: Run) -> None:
    assert "only one argument" in run("msg", "send", "ann", "bob", "-", "--file", "-", stdin=VALUE).stderr


def test_stdout_carries_only_the_data(run: Run) -> None:
    assert gzip.decompress(run("diagnose", "/dev/stdout").stdout_bytes)


def test_an_audit_export_is_verified_from_stdin(served: Served) -> None:
    exported = served.run("audit", "export", "-f", "/dev/stdout").stdout_bytes
    assert served.run("audit", "verify", "-", stdin=exported).exit_code == 0
    assert served.run("audit", "verify", "-", stdin=b"").exit_code == 1


@pytest.mark.parametrize("options", ["--to-file out", "--metadata", "-o json"])
def test_raw_excludes_other_forms_of_output(run: Run, options: str) -> None:
    assert run("get", "k", "--raw", *options.split()).exit_code == 2


class WindowsPipe(io.FileIO):
    """On Windows itself, unlike under Wine, a seek in a pipe succeeds and does nothing."""

    def seekable(self) -> bool:
        return True

    def seek(self, *_: int) -> int:
        return 0

    tell = seek


@contextmanager
def windows_pipe(data: bytes) -> Iterator[WindowsPipe]:
    """The pipe does not own its descriptor, because an old version of click drops its stdin unclosed."""
    reader, writer = os.pipe()
    os.write(writer, data)
    os.close(writer)
    try:
        yield WindowsPipe(reader, closefd=False)
    finally:
        os.close(reader)


def test_on_windows_an_upload_from_a_pipe_is_whole() -> None:
    async def uploaded(pipe: WindowsPipe) -> tuple[int, list[bytes]]:
        async with content_of(pipe, pytest.fail) as content:
            return content.size_bytes, [each async for each in content.chunks(100)]

    with windows_pipe(VALUE) as pipe:
        assert asyncio.run(uploaded(pipe)) == (len(VALUE), [VALUE])


def test_on_windows_a_backup_is_shown_from_a_pipe(run: Run) -> None:
    with windows_pipe(written(parts())) as pipe:
        assert run("backup", "show", "-", stdin=pipe).exit_code == 0


def test_on_windows_the_backslashes_of_exec_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as windows:
        windows.setattr(os, "sep", "\\")
        words = split_exec(r'C:\bin\job.exe "C:\My Files\a" #1')
    assert words == [r"C:\bin\job.exe", r"C:\My Files\a", "#1"]
