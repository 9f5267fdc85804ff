"""Every code block of README and docs does what the page says, on a real cluster."""

from __future__ import annotations

import asyncio
import re
from functools import cache
from pathlib import Path

import pytest

from kvraft.testing import LocalCluster
from tests.docs.blocks import PAGES, PROSE, ROOT, blocks_of
from tests.docs.running import Page, commands_of, looks_like

MARKS = dict.fromkeys(("README.md", "quickstart.md"), ())


@pytest.mark.parametrize(
    "page",
    [pytest.param(each, marks=MARKS.get(each.name, pytest.mark.acceptance)) for each in PAGES],
    ids=lambda page: page.name,
)
def test_every_code_block_of_a_page_runs(page: Path, tmp_path: Path) -> None:
    blocks = [block for block in blocks_of(page) if block.language not in PROSE and not block.not_run]
    if blocks:
        with LocalCluster() as cluster:
            asyncio.run(Page(cluster, tmp_path).run(blocks))


def test_every_code_block_names_its_language() -> None:
    assert [str(block) for page in PAGES for block in blocks_of(page) if not block.language] == []


def test_only_the_listed_code_blocks_are_skipped() -> None:
    """What only another program, or a whole network, can run. Each says so above itself."""
    passed_over = {f"{block.page.name}: {block.not_run}" for page in PAGES for block in blocks_of(page)}
    passed_over = {each for each in passed_over if not each.endswith(": ")}
    assert passed_over == NOT_RUN


NOT_RUN = {
    "importing.md: tests/docs/test_importing.py does",
    "sessions.md: tests/clients/chat/test_removal.py does",
    "media.md: tests/clients/test_uploads.py does",
    "authorization-hook.md: tests/docs/test_authorization_hook.py does",
    "chat.md: needs an app",
    "expo.md: clients/chat/test/expo does",
    "expo.md: needs Android's or Apple's tools",
    "python.md: it installs, as make install does",
    "backups.md: needs several machines",
    "backups.md: tests/cluster/backups/test_locations.py does",
    "backups.md: tests/cluster/backups/test_partial_backups.py does",
    "grpc.md: tests/clients/test_one_channel.py does",
    "README.md: each has a test of its own",
    "README.md: tests/clients/chat/test_package.py does",
    "benchmarks.md: a benchmark",
    "rest.md: needs a browser",
    "chat.md: tests/clients/chat/test_package.py does",
    "console.md: tests/cluster/operations/test_console.py does",
    "data.md: needs etcd and Redis",
    "deploying.md: it installs, as make install does",
    "development.md: it makes a release",
    "development.md: it runs the tests",
    "devices.md: tests/docs/test_browser.py does",
    "encryption.md: tests/clients/chat/test_package.py does",
    "etcd.md: tests/cluster/kv/test_etcd.py does",
    "etcd.md: tests/unit/etcd/test_services.py does",
    "jwts.md: needs an identity provider",
    "jwts.md: needs Supabase",
    "configuration.md: tests/unit/push/test_commands.py does",
    "push.md: needs a phone",
    "push.md: tests/docs/test_deploying.py and tests/cluster/messaging/test_push.py do",
    "jwts.md: tests/cluster/security/test_keycloak.py does",
    "kvctl-commands.md: tests/docs/test_examples.py does",
    "kubernetes.md: tests/deploy/kube/test_manual.py does",
    "kubernetes.md: tests/deploy/kube/test_parent.py does",
    "operations.md: needs systemd",
    "deploying.md: tests/docs/test_deploying.py does",
    "grpc.md: needs grpcurl",
    "grpc.md: tests/clients/test_betterproto.py does",
    "media.md: needs a browser",
    "media-store.md: tests/cluster/messaging/test_media_faults.py does",
    "observability.md: needs a collector",
    "local-cluster.md: tests/cluster/development/test_dev.py does",
    "membership.md: tests/cluster/operations/test_runbooks.py does",
    "placement.md: needs systemd",
    "placement.md: tests/unit/cli/test_weighted_plan.py does",
    "placement.md: tests/deploy/kube/test_manual.py does",
    "placement.md: tests/cluster/cells/test_cell_balance.py does",
    "placement.md: tests/cluster/cells/test_cell_regions.py does",
    "quickstart.md: tests/cluster/development/test_dev.py does",
    "quickstart.md: tests/docs/test_messenger.py does",
    "recovery.md: tests/cluster/operations/test_runbooks.py does",
    "rest.md: tests/cluster/gateway/test_gateway.py does",
    "rest.md: tests/cluster/gateway/test_gateway_reload.py starts a gateway with these flags",
    "rest.md: tests/clients/test_connect.py does nearly the same",
    "security.md: tests/cluster/security/test_auth.py does",
    "local-cluster.md: the cluster runs until it is stopped",
    "upgrades.md: needs Kubernetes",
    "upgrades.md: needs systemd",
    "recovery.md: tests/deploy/machines does",
    "upgrades.md: tests/deploy/machines does",
    "sharding.md: needs several cells",
    "sharding.md: tests/docs/test_restoring.py does",
    "sharding.md: tests/cluster/cells/test_cell_operations.py does",
    "testing.md: it runs the tests",
    "tutorial.md: tests/docs/test_tutorial.py does",
    "changing-a-deployment.md: tests/cluster/operations/test_init.py does",
    "changing-a-deployment.md: tests/deploy/machines does",
    "gateway.md: tests/cluster/gateway/test_gateway_cache.py does",
    "gateway.md: tests/unit/proxy/test_policy.py reads it",
    "kubernetes-maintenance.md: tests/deploy/kube/test_manual.py does",
    "kubernetes-maintenance.md: tests/deploy/kube/test_open_release.py does",
    "kubernetes-recovery.md: tests/deploy/kube/test_manual.py does",
    "restoring.md: tests/cluster/operations/test_runbooks.py does",
    "restoring.md: tests/docs/test_restoring.py does",
}


def test_directive_comment_above_a_code_block_is_parsed(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("# Page\n\n<!-- given\na = 1\n-->\n```python\nassert a == 1\n```\n\n```text\nx\n```\n")
    first, second = blocks_of(page)
    assert (first.line, first.language, first.code, first.given) == (7, "python", "assert a == 1\n", "a = 1")
    assert (second.language, second.given) == ("text", "")
    page.write_text("<!-- note run: never -->\n```sh\nexit 1\n```\n")
    with pytest.raises(ValueError, match="note run"):
        blocks_of(page)


def test_console_block_is_split_into_commands_and_output() -> None:
    code = "$ one \\\n    more\nprinted\nagain\n$ two <<'END'\n> line\nEND\n$ three\n"
    assert commands_of(code) == [
        ("one \\\n    more", "printed\nagain\n"),
        ("two <<'END'\nline\nEND", ""),
        ("three", ""),
    ]


@pytest.mark.parametrize(
    ("shown", "printed", "is_like"),
    [
        ("", "anything", True),
        ("a b", "a   b\n", True),
        ("a b", "a c", False),
        ("id ... at ...", "id 17 at noon", True),
        ("id ... at ...", "id 17", False),
        ("1.5", "1x5", False),
    ],
)
def test_output_is_matched_against_the_documented_sample(shown: str, printed: str, is_like: bool) -> None:
    assert looks_like(shown, printed) is is_like


LINK = re.compile(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_documentation_links_resolve(page: Path) -> None:
    broken = []
    for path, anchor in LINK.findall(re.sub(r"(?ms)^```.*?^```", "", page.read_text())):
        target = (page.parent / path).resolve() if path else page
        if not target.exists() or (anchor and anchor not in anchors_of(target)):
            broken.append(f"{path}#{anchor}")
    assert broken == []


@cache
def anchors_of(page: Path) -> set[str]:
    """The headings of a page as they stand in a link, and the anchors of sections that have moved."""
    text = page.read_text()
    headings = {
        re.sub(r"[^\w\- ]", "", each).strip().lower().replace(" ", "-") for each in HEADING.findall(text)
    }
    return headings | set(re.findall(r'<a id="([^"]+)">', text))


@pytest.mark.parametrize(
    "address",
    [
        "clients/rest.md#policy",
        "operating/backups.md#log-archive",
        "operating/recovery.md#diverged-state",
        "operating/sharding.md#failures",
    ],
)
def test_a_section_that_a_release_names_is_still_found(address: str) -> None:
    page, _, anchor = address.partition("#")
    assert anchor in anchors_of(ROOT / "docs" / page)


def test_the_index_names_every_page() -> None:
    index = (ROOT / "docs" / "index.md").read_text()
    assert [
        page.name
        for page in PAGES[1:]
        if f"({page.relative_to(ROOT / 'docs')}" not in index and page.name != "index.md"
    ] == []
