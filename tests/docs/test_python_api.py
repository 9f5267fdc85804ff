"""The Python API reference and the client's type stub match the source."""

from __future__ import annotations

import re

import kvraft.client
import kvraft.testing
from tools.codegen import python_api


def test_python_api_stub_is_current() -> None:
    assert python_api.STUB.read_text() == python_api.stub(), "run `make docs`"


def test_python_api_reference_is_current() -> None:
    assert python_api.PAGE.read_text().splitlines() == python_api.page().splitlines(), "run `make docs`"


def test_the_reference_covers_every_export() -> None:
    documented = set(re.findall(r"^(?:### |- `)(\w+)", python_api.PAGE.read_text(), re.MULTILINE))
    assert {*kvraft.client.__all__, *kvraft.testing.__all__} <= documented
