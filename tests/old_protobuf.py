"""The pytest plugin of `make test-client`. The tests' in-process servers need `is_repeated`, which protobuf 5
lacks. The modules of kvraft-client still fail if they use it."""

from __future__ import annotations

import sys
import tomllib
from pathlib import Path

from google._upb._message import FieldDescriptor

_PROJECT = tomllib.loads((Path(__file__).parents[1] / "clients/python/pyproject.toml").read_text())
_CLIENT = tuple(f"{name}." for name in _PROJECT["tool"]["hatch"]["build"]["hooks"]["custom"]["modules"])


def _is_repeated(field: FieldDescriptor) -> bool:
    if f"{sys._getframe(1).f_globals['__name__']}.".startswith(_CLIENT):
        raise AttributeError("protobuf 5 has no is_repeated")
    return field.label == field.LABEL_REPEATED


FieldDescriptor.is_repeated = property(_is_repeated)
