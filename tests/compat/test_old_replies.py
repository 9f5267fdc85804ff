"""Replies across cells keep their order for the released libraries since 0.3.0, the first with history."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from tests.cluster.support.cell_chat import ChatCells, positions, running
from tests.cluster.support.cells import Cells
from tests.compat.releases import Tree, since

COUNT = 10


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChatCells]:
    with running(Cells(tmp_path_factory.mktemp("cells"), auth=True)) as site:
        site.run(site.cells.spread())
        yield site


@pytest.mark.parametrize("busy_cell", [0, 1])
@pytest.mark.parametrize("is_held", [False, True], ids=["flowing", "held"])
@pytest.mark.parametrize("old", since("0.3.0"))
def test_old_clients_reply_is_ordered_after_its_question(
    site: ChatCells, releases: dict[str, Tree], old: str, is_held: bool, busy_cell: int
) -> None:
    home, ann, bob = site.cells[0], site.user(0), site.user(1)
    files = home.tls.ca_file, home.tls.cert_file, home.tls.key_file
    logins = [word for each in (ann, bob) for word in (each.id, home.user_token(each.id, device_id="phone"))]
    program = Path(__file__).with_name("old_replies.py")
    with site.hold(is_held) as extend_hold, site.traffic(busy_cell), ThreadPoolExecutor(1) as pool:
        printed = pool.submit(releases[old].python, program, home.endpoints, *files, str(COUNT), *logins)
        while wait([printed], timeout=5).not_done:
            extend_hold()

    seen = json.loads(printed.result())
    sent = [tuple(each) for each in seen["sent"]]
    assert (seen["version"], len(sent)) == (old, 2 * COUNT)
    for user, peer in ((ann, bob), (bob, ann)):
        assert positions(user.history(peer)) == positions(user.queue("laptop")) == sent
    assert [seen["delivered"], *seen["paged"]] == [seen["sent"]] * 3
    assert seen["unread"] == [[[1], [0]]] * COUNT
