"""`kvraft certs renew` for a deployment from `kvraft init`."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner, Result

from kvraft.commands.init.additions import Existing
from kvraft.commands.main import main
from kvraft.tls import authority, validation
from tests.support.certificates import issue
from tests.unit.commands.test_init import contents, init


def deploy(directory: Path, monkeypatch: pytest.MonkeyPatch, age_days: int) -> None:
    with monkeypatch.context() as patch:
        then = datetime.now(UTC) - timedelta(days=age_days)
        patch.setattr(authority, "datetime", SimpleNamespace(now=lambda _: then))
        patch.setattr(Existing, "_push_token", AsyncMock(return_value="first"))
        for words in (("a", "b"), ("--add=cell", "c"), ("--add=gateway", "d"), ("--add=push", "e")):
            assert init(directory, *words).exit_code == 0


def renew(directory: Path) -> Result:
    return CliRunner().invoke(main, ["certs", "renew", str(directory)])


@pytest.mark.parametrize("age_days", [360, 3_400, 4_000])
def test_every_certificate_lasts_another_year(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, age_days: int
) -> None:
    deploy(directory := tmp_path / "chat", monkeypatch, age_days)
    issue(issue(None, ca_name="public")).write(directory / "gateway2", "server")
    before = contents(directory)
    assert f"skipped {directory}/gateway2/server.pem" in renew(directory).stdout
    authorities = before[directory / "client-ca.pem"] + before[directory / "peer-ca.pem"]
    for path, data in contents(directory).items():
        if not validation.certificates_in(data) or path == directory / "gateway2/server.pem":
            assert data == before[path]
            continue
        (old,), (new,) = map(validation.certificates_in, (before[path], data))
        assert new.not_valid_after_utc > datetime.now(UTC) + timedelta(days=364), path
        assert (new.public_key(), list(new.extensions)) == (old.public_key(), list(old.extensions))
        assert not list(validation.trust_defects(validation.chain_of(data, authorities), authorities, ""))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_renewal_keeps_other_blocks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str) -> None:
    deploy(directory := tmp_path / "chat", monkeypatch, 360)
    file = directory / "service/client.pem"
    old, key, ca = (
        (directory / "service" / name).read_text() for name in ("client.pem", "client-key.pem", "ca.pem")
    )
    before, after = f"# For HAProxy\n{key}", f"{key}{ca}"
    file.write_text(before + old + after, encoding)
    assert renew(directory).exit_code == 0
    new = file.read_text()
    assert (new.startswith(before), new.endswith(after)) == (True, True)
    (leaf,) = validation.certificates_in(new[len(before) : -len(after)].encode())
    assert leaf.not_valid_after_utc > datetime.now(UTC) + timedelta(days=364)


def test_renewal_with_a_damaged_file_changes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    deploy(directory := tmp_path / "chat", monkeypatch, 360)
    (directory / "service/client.pem").write_text("")
    before, result = contents(directory), renew(directory)
    assert (result.exit_code, "service/client.pem" in result.stderr, contents(directory)) == (2, True, before)


def test_renewal_keeps_links_and_modes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    deploy(directory := tmp_path / "chat", monkeypatch, 360)
    link, shared = directory / "service/client.pem", directory / "admin/client.pem"
    link.symlink_to(target := link.rename(tmp_path / "client.pem"))
    shared.chmod(0o640)
    before = target.read_bytes(), shared.read_bytes()
    assert renew(directory).exit_code == 0
    assert (target.read_bytes() != before[0], shared.read_bytes() != before[1]) == (True, True)
    assert (link.is_symlink(), shared.stat().st_mode & 0o777) == (True, 0o640)
