"""The root command: global options, help and error reporting."""

from __future__ import annotations

import sys
from typing import Any

import click

from kvctl.failure import ending
from kvctl.groups import CommandGroup
from kvctl.settings import Settings, global_options, hinting
from kvraft.process import repeated_options
from kvraft.version import described

TOPICS = {
    "Keys and values": {
        "put": "put.put",
        "get": "get.get",
        "del": "delete.delete",
        "ls": "list.list_",
        "cas": "cas.cas",
        "incr": "incr.incr",
        "touch": "touch.touch",
        "txn": "txn.txn",
        "watch": "watch.watch",
        "export": "export.export",
        "import": "import_.import_",
    },
    "Leases and locks": {
        "lease": "lease.lease",
        "lock": "lock.lock",
        "elect": "elect.elect",
    },
    "Messaging": {
        "msg": "msg.msg",
        "history": "history.history",
        "media": "media.media",
        "push": "push.push",
        "change": "change.change",
    },
    "Users": {
        "user": "user.user",
        "device": "device.device",
        "session": "session.session",
        "presence": "presence.presence",
        "contact": "contact.contact",
        "group": "group.group",
        "settings": "settings.user_settings",
        "quota": "quota.quota",
        "policy": "policy.policy",
    },
    "Monitoring": {
        "status": "status.status",
        "health": "health.health",
        "top": "top.top",
        "alarm": "alarm.alarm",
        "usage": "usage.usage",
        "diagnose": "diagnose.diagnose",
        "bench": "bench.bench",
    },
    "Cluster and sharding": {
        "member": "member.member",
        "upgrade": "upgrade.upgrade",
        "rolling-restart": "rolling_restart.rolling_restart",
        "cell": "cell.cell",
        "shard": "shard.shard",
    },
    "Maintenance": {
        "backup": "backup.backup",
        "check": "check.check",
        "scrub": "scrub.scrub",
        "log": "log.log",
        "compact": "compact.compact",
    },
    "Security": {
        "auth": "auth.auth",
        "role": "role.role",
        "principal": "principal.principal",
        "token": "token.token",
        "issuer": "issuer.issuer",
        "audit": "audit.audit",
    },
    "Other": {
        "completion": "completion.completion",
        "help": "help.help_",
        "version": "help.version",
    },
}
"""The sections of the help: the name of each command, with its module and attribute."""
COMMANDS = {name: place for commands in TOPICS.values() for name, place in commands.items()}


class _Root(CommandGroup):
    def __init__(self, *args: Any, **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self.params.extend(global_options(of_command=False))

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, COMMANDS))
        for topic, names in TOPICS.items():
            rows = [
                (name.ljust(width), command.get_short_help_str(formatter.width - width - 6))
                for name in names
                if (command := self.get_command(ctx, name)) is not None and not command.hidden
            ]
            with formatter.section(topic):
                formatter.write_dl(rows)

    def main(self, *args: Any, **extra: Any) -> Any:
        try:
            with ending(Settings()):
                # On Windows, click would expand variables, `~` and wildcards in keys and values.
                return super().main(*args, windows_expand_args=False, **extra)
        except click.exceptions.Exit as end:
            sys.exit(end.exit_code)

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        settings = Settings(typed=tuple(args))
        with ending(settings):
            return super().make_context(info_name, args, parent, obj=settings, **extra)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # A wrapper script may set the global options, and its caller override them.
        overridable = {name for each in self.params for name in each.opts}
        repeated_options.check(ctx, args, lambda name: name not in overridable)
        with hinting(ctx):
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with ending(ctx.ensure_object(Settings)):
            return super().invoke(ctx)


@click.group(
    cls=_Root,
    lazily=COMMANDS,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(described(), message="%(prog)s %(version)s")
def kvctl() -> None:
    """Command-line client for a kvraft cluster.

    \b
    kvctl put greeting hello
    kvctl get greeting
    kvctl --endpoints 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 status
    kvctl ls users/ -o json | jq -r .key

    \b
    Exit codes:
      0    success
      1    not found, already exists, or a comparison or verification failed
      2    invalid usage or request, or a file cannot be read or written
      3    cluster unavailable; the write was not applied
      4    outcome unknown; the write may have been applied, so read before retrying
      5    limit exceeded (overload, disk space, size); the write was not applied
      6    internal error in a node or in kvctl
      7    the command run by --exec or rolling-restart failed
      8    lock or leadership lost
      9    permission denied; the write was not applied
      10   a backup lacks some cells, or an import of history is incomplete
      11   the lock was still busy after lock --wait
      129  terminal closed (SIGHUP)
      130  interrupted by Ctrl-C (SIGINT)
      141  stdout closed (broken pipe)
      143  terminated by SIGTERM
    """
