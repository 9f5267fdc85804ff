"""The global options. Each may come before the command or after it: `kvctl -o json ls` and
`kvctl ls -o json` are the same."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import click

from kvctl.aliases import option_hint
from kvctl.arguments.parameters import TEXT, TIMEOUT
from kvraft.api import text_files
from kvraft.process.usage import UserPath
from kvraft.tls.files import TlsFiles


@dataclass(slots=True)
class Settings:
    """The values of the global options."""

    endpoints: str = "127.0.0.1:7001"
    timeout_s: float = 5.0
    output: str = "table"
    hex: bool = False
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    token_file: Path | None = None
    token_from_environment: bool = False
    via: str | None = None
    """The admin socket that relays calls to other nodes; empty: none; None: not determined yet."""
    is_connected: bool = False
    """Whether something may have been asked of the cluster."""
    typed: Sequence[str] = ()
    """The whole command line."""

    @property
    def as_json(self) -> bool:
        return self.output == "json"

    @property
    def uses_admin_socket(self) -> bool:
        return all(each.startswith("unix:") for each in text_files.split_list(self.endpoints))

    @property
    def tls(self) -> TlsFiles | None:
        """Returns the files that links are encrypted with; None: plaintext. Raises TlsError."""
        files = {"ca_file": self.ca_file, "cert_file": self.cert_file, "key_file": self.key_file}
        return TlsFiles(**files) if any(files.values()) else None


def _remember(context: click.Context, parameter: click.Parameter, value: Any) -> None:
    # Also without a value: the root's context then holds the settings that its commands share.
    settings = context.ensure_object(Settings)
    if value is not None:
        assert parameter.name is not None
        # Options that share a name also validate each other's values, so --write-out has its own.
        setattr(settings, "output" if parameter.name == "write_out" else parameter.name, value)
        if parameter.name == "token_file":
            source = context.get_parameter_source(parameter.name)
            settings.token_from_environment = source is click.core.ParameterSource.ENVIRONMENT


def global_options(*, of_command: bool) -> list[click.Parameter]:
    """Returns the options, once for the root and once for each command. The environment is read at the
    root only, so that it never overrides what was typed there."""
    option = partial(_option, of_command)
    return [
        option(
            "--endpoints",
            "endpoints",
            metavar="HOST:PORT,...",
            type=TEXT,
            variable="KVRAFT_ENDPOINTS",
            help="Client addresses of some or all nodes.  [default: 127.0.0.1:7001]",
        ),
        *(
            option(
                f"--{name}-file",
                f"{name}_file",
                metavar="FILE",
                type=UserPath(path_type=Path, exists=name != "token", dir_okay=False),
                variable=f"KVRAFT_{name.upper()}_FILE",
                help=text,
            )
            for name, text in _FILES.items()
        ),
        option(
            "--timeout",
            "timeout_s",
            type=TIMEOUT,
            help="Timeout per request, including retries.  [default: 5s]",
        ),
        option(
            "-o",
            "--output",
            "output",
            type=click.Choice(["table", "json"], case_sensitive=False),
            help="Output format: text tables, or JSON for scripts.  [default: table]",
        ),
        # As etcdctl calls them.
        option(
            "-w",
            "--write-out",
            type=click.Choice(["table", "simple", "json"], case_sensitive=False),
            is_hidden=True,
        ),
        option("--command-timeout", "timeout_s", type=TIMEOUT, is_hidden=True),
        option(
            "--hex",
            "hex",
            is_flag=True,
            flag_value=True,
            type=bool,
            help="Use hexadecimal for keys and values in arguments and output.",
        ),
    ]


def settings_in(typed: Sequence[str]) -> Settings:
    """Returns the global options of a command line whose parsing has failed elsewhere."""
    reader = click.Command("kvctl", params=global_options(of_command=True), add_help_option=False)
    reader.ignore_unknown_options = reader.allow_extra_args = True
    settings = Settings()
    reader.make_context("kvctl", list(typed), obj=settings, resilient_parsing=True)
    return settings


_FILES = {
    "ca": "CA certificate for verifying the nodes. Enables TLS.",
    "cert": "Client certificate for mTLS.",
    "key": "Private key for --cert-file.",
    "token": "File containing the authentication token.",
}


def _option(
    of_command: bool, *declarations: str, variable: str = "", is_hidden: bool = False, **attributes: Any
) -> click.Option:
    return click.Option(
        declarations,
        default=None,
        expose_value=False,
        callback=_remember,
        hidden=of_command or is_hidden,
        envvar=None if of_command or not variable else variable,
        show_envvar=bool(variable),
        **attributes,
    )


class Command(click.Command):
    """A command that takes the global options as well. Its function receives them as its first argument."""

    def __init__(self, *args: Any, **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        assert self.callback is not None
        self.callback = click.make_pass_decorator(Settings, ensure=True)(self.callback)
        self.params.extend(global_options(of_command=True))
        for parameter in self.params:
            if parameter.type is click.STRING:
                parameter.type = TEXT
            elif isinstance(parameter.type, click.Choice):
                parameter.type.case_sensitive = False
        self.epilog = "Global options (see 'kvctl --help') are accepted before or after the command."

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with hinting(ctx):
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        settings = ctx.ensure_object(Settings)
        if settings.token_from_environment and settings.uses_admin_socket:
            settings.token_file = None  # the admin socket must work when that token is no longer valid
        return super().invoke(ctx)


@contextmanager
def hinting(ctx: click.Context) -> Iterator[None]:
    """Yields an option of another tool is answered with what to use instead."""
    try:
        yield
    except click.NoSuchOption as error:
        instead = option_hint(ctx.info_name or "", error.option_name)
        if instead is None:
            raise
        raise click.UsageError(f"No such option '{error.option_name}'. Use: {instead}", ctx) from None
