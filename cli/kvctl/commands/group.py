"""kvctl group"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.options import actor_option
from kvctl.arguments.parameters import BYTES, LIFETIME
from kvctl.arguments.retention import RetentionChange, describe, retention_options
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.input_output import typed_value
from kvctl.printing.output import Columns, Table, show, show_each
from kvctl.settings import Command, Settings
from kvraft.api.units import duration_text

_MEMBERS: Columns[library.GroupMember] = {
    "MEMBER": lambda each: to_cell(each.user_id),
    "ROLE": lambda each: each.role,
    "JOINED": lambda each: each.join_revision,
}
_GROUPS: Columns[library.UserGroup] = {
    "GROUP": lambda each: to_cell(each.group_id),
    "ROLE": lambda each: "(unavailable)" if each.unavailable else each.role,
    "JOINED": lambda each: each.join_revision,
}
_EVENTS = click.option(
    "--membership-events/--no-membership-events",
    default=None,
    help="Deliver each change to the members or the group as an event (new groups: off).",
)
_ADMINS_ONLY = click.option(
    "--admins-only/--no-admins-only",
    default=None,
    help="Let only admins and owners send and edit messages (new groups: off).",
)
_OPEN = click.option(
    "--open/--no-open", "is_open", default=None, help="Let any user join the channel (new channels: off)."
)
_DISAPPEAR = click.option(
    "--disappear-after",
    "lifetime_s",
    type=LIFETIME,
    help="Delete new messages everywhere after this time, such as 12h or 7d, or 'off' (new groups: off).",
)
_ACTOR = actor_option(
    help="Act as this group member, with the permissions of their role (default: no role restrictions)."
)


@click.group(cls=CommandGroup)
def group() -> None:
    """Manage messaging groups and their members.

    A message sent to a group is delivered to all its members.

    \b
    kvctl device add ada phone
    kvctl device add bob phone
    kvctl device add cyd phone
    kvctl group create friends ada bob cyd --title "Old friends"
    kvctl group role friends bob admin --as ada
    kvctl msg send ada friends "dinner?" --group
    """


@group.command(cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.argument("owner_id", metavar="OWNER")
@click.argument("member_ids", metavar="[MEMBER]...", nargs=-1)
@click.option("--title", default="", metavar="TEXT", help="Display title of the group.")
@click.option(
    "--data", type=BYTES, default="", metavar="DATA", help="Opaque application data to store with the group."
)
@click.option(
    "--broadcast",
    is_flag=True,
    help="Create a channel: only admins send, and up to 100,000 members cannot see each other.",
)
@_OPEN
@_EVENTS
@_ADMINS_ONLY
@_DISAPPEAR
@retention_options
def create(
    settings: Settings,
    *,
    group_id: str,
    owner_id: str,
    member_ids: tuple[str, ...],
    title: str,
    data: str,
    broadcast: bool,
    is_open: bool | None,
    membership_events: bool | None,
    admins_only: bool | None,
    lifetime_s: float | None,
    retention: RetentionChange | None,
) -> None:
    """Create a group.

    Exits with code 1 if the group ID is in use or a member has no device.

    \b
    kvctl group create friends ada bob cyd --title "Old friends"
    """
    with connect(settings) as client:
        created = client.groups.create(
            group_id,
            owner_id,
            member_ids=member_ids,
            title=title,
            data=typed_value(data, hexadecimal=settings.hex),
            membership_events=bool(membership_events),
            history_retention=None if retention is None else retention.applied_to(library.Retention),
            admins_only=bool(admins_only),
            disappear_after_s=lifetime_s or None,
            broadcast=broadcast,
            open=bool(is_open),
        )
    show(settings, created, _members(created.group.member_count))


def _members(count: int) -> str:
    return f"{count} member{'' if count == 1 else 's'}"


@group.command("set", cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.option("--title", metavar="TEXT", help="Display title of the group.")
@click.option("--data", type=BYTES, metavar="DATA", help="Opaque application data to store with the group.")
@click.option("--etag", default="", metavar="ETAG", help="Update only if the group has this etag.")
@_OPEN
@_EVENTS
@_ADMINS_ONLY
@_DISAPPEAR
@retention_options
@_ACTOR
def set_(
    settings: Settings,
    *,
    group_id: str,
    title: str | None,
    data: str | None,
    etag: str,
    is_open: bool | None,
    membership_events: bool | None,
    admins_only: bool | None,
    lifetime_s: float | None,
    retention: RetentionChange | None,
    actor_id: str,
) -> None:
    """Update a group's title, data or settings.

    Omitted fields are unchanged. With --as, the actor must be an admin or owner.

    \b
    kvctl group set family --title "The family"
    kvctl group set family --membership-events --history-max-messages 10000
    kvctl group set family --disappear-after 7d
    """
    given = title, data, is_open, membership_events, admins_only, lifetime_s, retention
    if all(each is None for each in given):
        raise click.UsageError("nothing to update; specify --title, --data or a setting")
    with connect(settings) as client:
        limits = retention and retention.applied_to(
            lambda: client.groups.get(group_id).group.history_retention
        )
        updated = client.groups.update(
            group_id,
            title=library.KEEP if title is None else title,
            data=library.KEEP if data is None else typed_value(data, hexadecimal=settings.hex),
            membership_events=library.KEEP if membership_events is None else membership_events,
            history_retention=limits or library.KEEP,
            admins_only=library.KEEP if admins_only is None else admins_only,
            disappear_after_s=library.KEEP if lifetime_s is None else lifetime_s or None,
            open=library.KEEP if is_open is None else is_open,
            etag=etag,
            actor_id=actor_id,
        )
    show(settings, updated, f"etag {updated.group.etag}")


@group.command("show", cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.option("--no-members", is_flag=True, help="Omit the list of members, which is long in a channel.")
@consistency_option
def show_(settings: Settings, *, group_id: str, no_members: bool, consistency: library.Consistency) -> None:
    """Show a group and its members, ordered by ID.

    For a channel, also shows the posts that are being delivered; its subscribers see only the number of
    members. Exits with code 1 if the group does not exist.

    \b
    kvctl group show family
    """
    with connect(settings) as client:
        found = client.groups.get(group_id, consistency=consistency)
        try:
            members = [] if no_members else list(client.groups.all_members(group_id, consistency=consistency))
        except library.PermissionDenied as error:
            if error.reason != "FORBIDDEN" or not found.group.broadcast:
                raise
            members = []
    count, is_open = found.group.member_count, found.group.open
    limits, lifetime_s = found.group.history_retention, found.group.disappear_after_s
    show(
        settings,
        {
            "header": found.header,
            "group": found.group,
            "pending_posts": found.pending_posts,
            "members": members,
        },
        f"title    {to_cell(found.group.title)}",
        f"data     {to_cell(found.group.data, hexadecimal=settings.hex)}",
        f"created  {found.group.create_time.isoformat()}",
        *(
            [f"channel  {'open' if is_open else 'closed'}, {_members(count)}"]
            if found.group.broadcast
            else []
        ),
        *(
            f"pending  revision {each.revision}, reached {each.reached_members}"
            for each in found.pending_posts
        ),
        *(["events   on"] if found.group.membership_events else []),
        *(["senders  admins only"] if found.group.admins_only else []),
        *([f"messages disappear after {duration_text(lifetime_s)}"] if lifetime_s else []),
        *([f"history  {describe(limits)}"] if limits.max_age_s or limits.max_messages else []),
        f"etag     {found.group.etag}",
        *([Table(_MEMBERS, members)] if members else []),
    )


@group.command(cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.argument("user_ids", metavar="USER...", nargs=-1, required=True)
@_ACTOR
def add(settings: Settings, *, group_id: str, user_ids: tuple[str, ...], actor_id: str) -> None:
    """Add members to a group atomically.

    With --as, the actor must be an admin or owner, or add only themselves to an open channel; otherwise the
    exit code is 9.

    \b
    kvctl group add family eve
    """
    with connect(settings) as client:
        result = client.groups.add(group_id, user_ids, actor_id=actor_id)
    show(settings, result, f"added {result.added}")


@group.command(cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.argument("user_ids", metavar="USER...", nargs=-1, required=True)
@_ACTOR
def rm(settings: Settings, *, group_id: str, user_ids: tuple[str, ...], actor_id: str) -> None:
    """Remove members from a group atomically.

    Removing the last member deletes the group. Anyone can remove themselves, admins can remove ordinary
    members, and owners can remove anyone. Exits with code 1 if the remaining members would have no owner, or
    9 if the actor lacks permission.

    \b
    kvctl group rm family eve
    """
    with connect(settings) as client:
        result = client.groups.remove(group_id, user_ids, actor_id=actor_id)
    show(settings, result, f"removed {result.removed}")


@group.command(cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.argument("user_id", metavar="USER")
@click.argument("role", type=click.Choice(["member", "admin", "owner"]))
@_ACTOR
def role(settings: Settings, *, group_id: str, user_id: str, role: str, actor_id: str) -> None:
    """Change a member's role.

    With --as, the actor must be an owner.

    \b
    kvctl group role family bob admin --as ada
    """
    with connect(settings) as client:
        result = client.groups.set_role(group_id, user_id, library.GroupRole(role), actor_id=actor_id)
    show(settings, result, role)


@group.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def list_(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """List a user's groups, ordered by ID.

    \b
    kvctl group list ada
    """
    with connect(settings) as client:
        every = list(client.groups.all_of_user(user_id, consistency=consistency))
    show_each(settings, every, _GROUPS)


@group.command(cls=Command)
@click.argument("group_id", metavar="GROUP")
@click.option("--etag", default="", metavar="ETAG", help="Delete only if the group has this etag.")
@_ACTOR
def delete(settings: Settings, *, group_id: str, etag: str, actor_id: str) -> None:
    """Delete a group, if it exists.

    Messages already queued for its members are kept. With --as, the actor must be an owner.

    \b
    kvctl group delete family
    """
    with connect(settings) as client:
        result = client.groups.delete(group_id, etag=etag, actor_id=actor_id)
    show(settings, result, "deleted" if result.deleted else "not found")
