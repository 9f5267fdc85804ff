"""The code blocks of the last release's manual do on this version what its pages say."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from kvraft.testing import LocalCluster
from tests.compat.releases import LAST, ROOT, unpack
from tests.docs.blocks import PROSE, blocks_of
from tests.docs.running import Page

pytestmark = pytest.mark.needs("releases")


def run_blocks(released: Path, page: Path, directory: Path) -> None:
    """Runs those blocks of a page in `released` that the release's own test ran."""
    blocks = [
        replace(block, page=ROOT / LAST / page.relative_to(released))
        for block in blocks_of(page)
        if block.language not in PROSE and not block.not_run
    ]
    if blocks:
        directory.mkdir()
        with LocalCluster() as cluster:
            asyncio.run(Page(cluster, directory).run(blocks))


@pytest.mark.parametrize("page", ["README.md", "docs/quickstart.md"])
def test_a_first_page_runs(page: str, tmp_path: Path) -> None:
    unpack(LAST, tmp_path, page)
    run_blocks(tmp_path, tmp_path / page, tmp_path / "reader")


@pytest.mark.release(covered_by="test_a_first_page_runs")
@pytest.mark.parametrize("folder", ["docs/clients", "docs/concepts", "docs/guides"])
def test_the_pages_for_developers_run(folder: str, tmp_path: Path) -> None:
    unpack(LAST, tmp_path, folder)
    for page in sorted((tmp_path / folder).glob("*.md")):
        run_blocks(tmp_path, page, tmp_path / page.stem)
