"""Detects repeated options that take one value, of which click would silently keep the last.

That convention stays, because a wrapper script may set a default that its caller overrides.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence

import click

_COMMAS = "separate several values with commas"
_CONCATENATE = "concatenate several CAs in one file"
_ONE = "it takes one value"
_ADVICE = {
    **dict.fromkeys(("--endpoints", "--backup-keep"), _COMMAS),
    **dict.fromkeys(
        ("--ca-file", "--source-ca-file", "--tls-client-ca-file", "--peer-tls-ca-file"), _CONCATENATE
    ),
    **dict.fromkeys(("--config", "--policy-file", "--file", "--exec", "--listen", "--client-address"), _ONE),
    **dict.fromkeys(("--backup-directory", "--backup-command", "--backup-partial-command"), _ONE),
    **dict.fromkeys(("--prefix", "--range", "--lease", "--user", "--device", "--viewer", "--kind"), _ONE),
    **dict.fromkeys(("--media", "--cell", "--to", "--audit-file", "--encryption-key"), _ONE),
    **dict.fromkeys(("--jwks-url", "--audience-claim"), _ONE),
    **dict.fromkeys(("--subject-claim", "--user-id-prefix", "--login-time-claim"), _ONE),
}
"""Options whose repetition may be meant either as an override or as a list. It causes a warning."""
_REFUSED = ("--take-shards",)
"""Options whose repetition is an error. No release has accepted it."""


def check(root: click.Context, args: Sequence[str]) -> Iterator[str]:
    """Yields the warnings for a command line. Raises UsageError if a repetition is refused."""
    names = [arg.partition("=")[0] for arg in args if arg.startswith("-")]
    if root.resilient_parsing or len(set(names)) == len(names):
        return
    for option in _repeated(root, list(args)):
        for name in option.opts:
            if name in _REFUSED:
                raise click.UsageError(f"{name} was given more than once, but it takes one value", root)
            if name in _ADVICE:
                yield f"only the last {name} is used; {_ADVICE[name]}"


def _repeated(context: click.Context, args: list[str]) -> Iterator[click.Option]:
    """Yields the options with different values in one command of the line. Other errors are left to click."""
    command = context.command
    single = [
        param
        for param in command.params
        if isinstance(param, click.Option) and not (param.multiple or param.is_flag or param.count)
    ]
    reader = click.Command(
        command.name, params=[_as_list(param) if param in single else param for param in command.params]
    )
    name, inner = None, None
    try:
        values, rest, _ = reader.make_parser(context).parse_args(args)
        if isinstance(command, click.Group) and rest:
            name, inner, rest = command.resolve_command(context, rest)
    except click.UsageError:
        return
    for option in single:
        given = values.get(option.name or "")
        if isinstance(given, list) and len(set(given)) > 1:
            yield option
    if inner is not None:
        yield from _repeated(click.Context(inner, context, name, **inner.context_settings), rest)


def _as_list(option: click.Parameter) -> click.Parameter:
    listed = copy.copy(option)
    listed.multiple = True
    return listed
