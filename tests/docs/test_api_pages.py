"""The generated gRPC and HTTP references are current and complete."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from kvraft.api.operations import names_of_rpcs
from kvraft.gateway.openapi import DOCUMENT
from kvraft.gateway.routes import routes
from tools.codegen.api_pages import GRPC_PATH, HTTP_PATH, grpc_page, http_page


def headings(path: Path) -> list[str]:
    return re.findall(r"(?m)^#+ (.*)$", path.read_text(encoding="utf-8"))


@pytest.mark.parametrize(("path", "page"), [(GRPC_PATH, grpc_page), (HTTP_PATH, http_page)])
def test_api_reference_page_is_current(path: Path, page: Callable[[], str]) -> None:
    assert path.read_text(encoding="utf-8").splitlines() == page().splitlines(), "run make docs"


@pytest.mark.parametrize("path", [GRPC_PATH, HTTP_PATH])
def test_api_reference_anchors_are_unique(path: Path) -> None:
    anchors = [each.lower().replace(".", "") for each in headings(path)]
    assert sorted(anchors) == sorted(set(anchors))


def test_every_rpc_and_route_has_a_section() -> None:
    assert set(names_of_rpcs().values()) <= set(headings(GRPC_PATH))
    assert {route.method.name for route in routes()} <= set(headings(HTTP_PATH))


def test_the_table_of_feature_levels_has_both_kinds_of_fields() -> None:
    table = GRPC_PATH.read_text(encoding="utf-8").partition("\n## Feature levels\n")[2]
    _, needing, ignored = table.partition("\n| 9 |")[2].partition("\n")[0].split(" | ")
    assert "[UpdateQuotasRequest](#updatequotasrequest).`evict_history`" in needing
    assert ".`lost_messages`" in ignored


def test_a_map_field_is_a_json_object() -> None:
    labels = json.loads(DOCUMENT.read_bytes())["components"]["schemas"]["Member"]["properties"]["labels"]
    assert (labels["type"], labels["additionalProperties"]) == ("object", {"type": "string"})
