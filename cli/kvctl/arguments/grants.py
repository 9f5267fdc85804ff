"""Grants as they are typed: `write:keys:config/`, `read:users:acme/`, `admin:cluster`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvctl.arguments.parameters import ParamType

if TYPE_CHECKING:
    from kvraft.client import Grant


class GrantType(ParamType["Grant"]):
    """One grant."""

    name = "grant"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> Grant:
        from kvraft.client import Grant

        try:
            return Grant.parse(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)
