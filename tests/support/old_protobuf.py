"""The pytest plugin of `make test-client`. The tests' in-process servers need `is_repeated`, which protobuf 5
lacks. The modules of kvraft-client still fail if they use it. The tests also need click 8.2's CliRunner."""

from __future__ import annotations

import sys
import tomllib
from contextlib import contextmanager
from functools import partialmethod
from inspect import signature
from pathlib import Path
from types import GenericAlias

from click import ParamType, termui, testing
from click.testing import CliRunner, Result
from google._upb._message import FieldDescriptor

_PROJECT = tomllib.loads((Path(__file__).parents[2] / "clients/python/pyproject.toml").read_text())
_CLIENT = tuple(f"{name}." for name in _PROJECT["tool"]["hatch"]["build"]["hooks"]["custom"]["modules"])
_FOR_SERVERS = "kvraft.api.request_limits"
"""It is in a package of kvraft-client, which never imports it."""


def _is_repeated(field: FieldDescriptor) -> bool:
    module = sys._getframe(1).f_globals["__name__"]
    if f"{module}.".startswith(_CLIENT) and module != _FOR_SERVERS:
        raise AttributeError("protobuf 5 has no is_repeated")
    return field.label == field.LABEL_REPEATED


FieldDescriptor.is_repeated = property(_is_repeated)


def _ask(prompt):
    """Raises EOFError at the end of the input."""
    answer = input(prompt)
    sys.stdout.write(f"{answer}\n")
    return answer


def _isolation(isolation):
    @contextmanager
    def isolated(*arguments, **options):
        with isolation(*arguments, **options) as streams:
            termui.visible_prompt_func = _ask
            yield streams

    return isolated


if "mix_stderr" in signature(CliRunner).parameters:  # click 8.1 mixes the streams, and does not flush stderr
    CliRunner.__init__ = partialmethod(CliRunner.__init__, mix_stderr=False)
    CliRunner.isolation = _isolation(CliRunner.isolation)
    ParamType.__class_getitem__ = classmethod(GenericAlias)  # for the server's command line
    _stream = testing._NamedTextIOWrapper
    _stream.__init__ = partialmethod(_stream.__init__, write_through=True)
    Result.output = property(lambda self: self.stdout + self.stderr)
