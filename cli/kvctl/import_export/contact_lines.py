"""An address book as lines of a file, which `contact upload` reads."""

from __future__ import annotations

from pathlib import Path

from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.import_export import json_lines
from kvctl.import_export.json_lines import BadLineError, Fields
from kvctl.import_export.key_lines import data_of
from kvctl.process.files import STDIN
from kvraft.api.limits import CONTACTS_MAX
from kvraft.client import KEEP, ContactUpdate

_UPDATED = ("display_name", "favorite", "mute_until", "data", "data_b64")
_OUTPUT_ONLY = ("etag", "mod_revision")


def read(file: Path) -> list[ContactUpdate]:
    """Returns the updates in a file. Raises Failure at the first bad line."""
    updates: list[ContactUpdate] = []
    with json_lines.open_lines(json_lines.STDIN if file == STDIN else str(file)) as (lines, _):
        for number, line in enumerate(lines, 1):
            try:
                if line.strip():
                    updates.append(_parse(Fields.parse(line, ("contact_id", *_UPDATED), _OUTPUT_ONLY)))
                if len(updates) > CONTACTS_MAX:
                    raise BadLineError(f"a user can have at most {CONTACTS_MAX:,} contacts")
            except BadLineError as error:
                message = f"line {number:,}: {error}"
                raise Failure(message, exit_code=ExitCode.USAGE, reason="BAD_LINE", line=number) from None
    return updates


def _parse(fields: Fields) -> ContactUpdate:
    contact_id = fields.identifier("contact_id")
    if fields.unknown:
        raise BadLineError(f"contact {contact_id!r} has the unknown field `{fields.unknown[0][:80]}`")
    if not any(name in fields for name in _UPDATED):
        raise BadLineError(
            f"contact {contact_id!r} sets no fields; give it a `display_name`, which may be empty"
        )
    return ContactUpdate(
        contact_id=contact_id,
        display_name=fields.text("display_name") if "display_name" in fields else KEEP,
        favorite=fields.flag("favorite") if "favorite" in fields else KEEP,
        mute_until=fields.time("mute_until") or KEEP,
        data=data_of(fields, "data") if "data" in fields or "data_b64" in fields else KEEP,
    )
