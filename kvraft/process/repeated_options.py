"""Refuses an option with two values, or both halves of a flag, because click would keep only the last."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator, Sequence

import click

_COMMAS = "separate several values with commas"
_CONCATENATE = "concatenate several CAs in one file"
_ONE = "it takes one value"
_ADVICE = {
    "--backup-keep": _COMMAS,
    **dict.fromkeys(("--source-ca-file", "--tls-client-ca-file", "--peer-tls-ca-file"), _CONCATENATE),
    **dict.fromkeys(("--jwks-file", "--jwks-url", "--audience-claim", "--login-time-claim"), _ONE),
    **dict.fromkeys(("--subject-claim", "--user-id-prefix", "--device"), _ONE),
    **dict.fromkeys(("--config", "--policy-file", "--listen", "--client-address"), _ONE),
    **dict.fromkeys(("--backup-directory", "--backup-command", "--backup-partial-command"), _ONE),
    **dict.fromkeys(("--cell", "--take-shards", "--encryption-key"), _ONE),
}


def resembles_list(name: str) -> bool:
    """Returns whether an option of `kvraft` may be repeated in the belief that its values add up. The others
    are plain settings, which a later flag overrides, as it overrides the file."""
    return name in _ADVICE


def check(root: click.Context, args: Sequence[str], is_refused: Callable[[str], bool]) -> None:
    """Raises UsageError if a command gets different values for an option whose repetition is refused."""
    if root.resilient_parsing:
        return
    for option in _repeated(root, list(args)):
        name = max(option.opts, key=len)
        if is_refused(name) and option.is_flag:
            raise click.UsageError(f"{name} and {option.secondary_opts[0]} contradict each other", root)
        if is_refused(name):
            raise click.UsageError(f"{name} was given more than once; {_ADVICE.get(name, _ONE)}", root)


def _repeated(context: click.Context, args: list[str]) -> Iterator[click.Option]:
    """Yields the options with different values in one command of the line. Other errors are left to click."""
    command = context.command
    single = [
        param
        for param in command.params
        if isinstance(param, click.Option) and not (param.multiple or param.count)
        if not param.is_flag or (param.secondary_opts and param.expose_value)
    ]
    reader = click.Command(
        command.name, params=[_as_list(param) if param in single else param for param in command.params]
    )
    name, inner = None, None
    try:
        values, rest, _ = reader.make_parser(context).parse_args(args)
        if isinstance(command, click.Group) and rest:
            # Otherwise click would parse the line again for an unknown command, and so come back here.
            resilient = copy.copy(context)
            resilient.resilient_parsing = True
            name, inner, rest = command.resolve_command(resilient, rest)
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
