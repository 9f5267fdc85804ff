"""Keys and values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise

from starlette.exceptions import HTTPException

from kvraft.api.limits import VALUE_BYTES_MAX
from kvraft.client import Access, Client, Compare, DeleteRange, Grant, KeyRange, KeyValue
from kvraft.console.page_request import Asked, link
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import FORMS, difference, shown, shown_as
from kvraft.proxy.parsing import off_loop

ROWS = 50
DELETED_AT_ONCE = 500


@dataclass(frozen=True, slots=True)
class Entry:
    """A line of a listing."""

    name: bytes
    """A key, or what all keys of a folder begin with."""
    kv: KeyValue | None
    """None: it is a folder."""


async def entries_of(
    client: Client, prefix: bytes, delimiter: bytes, start: bytes
) -> tuple[list[Entry], bytes]:
    """Returns the entries with a prefix from `start` on, and the next page's start. Keys with a delimiter
    after the prefix form one folder, and are skipped however many they are."""
    found: list[Entry] = []
    rest = KeyRange(max(start, prefix), KeyRange.prefix(prefix).end)
    while len(found) <= ROWS and not rest.is_empty:
        read = await client.kv.range(rest, page_size=ROWS + 1, keys_only=True)
        for kv in read.kvs:
            if found and found[-1].kv is None and kv.key.startswith(found[-1].name):
                continue
            end = kv.key.find(delimiter, len(prefix)) if delimiter else -1
            found.append(Entry(kv.key, kv) if end < 0 else Entry(kv.key[: end + len(delimiter)], None))
        if not read.next_page_token:
            break
        last = found[-1]
        after = KeyRange.prefix(last.name).end if last.kv is None else last.name + b"\0"
        if not after:
            break
        rest = KeyRange(after, rest.end)
    return found[:ROWS], found[ROWS].name if len(found) > ROWS else b""


@page("/keys", "Keys")
async def keys(asked: Asked) -> Mapping[str, object]:
    """Those with a prefix."""
    prefix, delimiter = asked.data("prefix"), asked.data("delimiter", b"/")
    entries, following = await entries_of(asked.client, prefix, delimiter, asked.data("start"))
    ends = [
        at + len(delimiter) for at in range(len(prefix)) if delimiter and prefix.startswith(delimiter, at)
    ]
    return {
        "prefix": prefix,
        "delimiter": delimiter,
        "cut": max(ends, default=0),
        "folders": [(prefix[start:end], prefix[:end]) for start, end in pairwise([0, *ends])],
        "entries": entries,
        "next": link("/keys", prefix=prefix, delimiter=delimiter, start=following) if following else "",
    }


@page("/key", "Key", in_menu=False)
async def key(asked: Asked) -> Mapping[str, object]:
    """A value, to be looked at and edited."""
    name = asked.data("key")
    kv = (await asked.client.kv.get(name)).kv
    forms = await off_loop(shown_as, b"" if kv is None else kv.value)
    form = asked.text("as", next(iter(forms)))
    if form not in forms:
        raise HTTPException(400, f"this value cannot be shown as {form}")
    return {"key": name, "kv": kv, "forms": forms, "form": form}


def changes_key(*, key: bytes) -> Grant:
    """To write a key."""
    return Grant(Access.WRITE, KeyRange.single(key))


def changes_keys(*, prefix: bytes) -> Grant:
    """To write all keys with a prefix."""
    return Grant(Access.WRITE, KeyRange.prefix(prefix))


@action("Save", changes_key)
async def put_key(asked: Asked) -> Plan:
    """If nobody else has changed it."""
    name, form = asked.data("key"), asked.text("as")
    if form not in FORMS:
        raise HTTPException(400, f"unknown value format {form!r}")
    title, back = f"Save {shown(name)}", link("/key", key=name)
    fields = {"as": form, "value": asked.text("value"), "revision": asked.text("revision")}
    try:
        value = await off_loop(FORMS[form].read, fields["value"])
    except (ValueError, RecursionError) as error:
        warning = f"The value is not valid {form}: {error}"
        return Plan(title=title, effects=(), warning=warning, do=None, back=back, fields=fields)
    if len(value) > VALUE_BYTES_MAX:
        warning = f"The value has {len(value):,} bytes; the limit is {VALUE_BYTES_MAX:,}."
        return Plan(title=title, effects=(), warning=warning, do=None, back=back, fields=fields)
    kv = (await asked.client.kv.get(name)).kv
    seen, before = (0, b"") if kv is None else (kv.mod_revision, kv.value)
    effects = [
        f"Value size: {len(before):,} bytes before, {len(value):,} after."
        if kv
        else f"The key will be created with a value of {len(value):,} bytes."
    ]
    warning = ""
    if asked.number("revision") != seen:
        warning = (
            "The key was modified while you were editing. The diff compares your value with the current one."
        )
    old, new = await off_loop(shown_as, before), await off_loop(shown_as, value)
    common = next(each for each in (form, *FORMS) if each in old and each in new)

    async def do() -> str | None:
        written = await asked.client.kv.compare_and_set(
            name, value, expected_revision=seen, lease_id=kv.lease_id if kv else 0
        )
        return f"Saved at revision {written.header.revision:,}." if written.succeeded else None

    return Plan(
        title=title,
        effects=effects,
        warning=warning,
        do=do,
        back=back,
        seen=seen,
        fields=fields | {"revision": str(seen)},
        difference=await off_loop(difference, old[common], new[common]),
    )


@action("Delete", changes_key)
async def delete_key(asked: Asked) -> Plan:
    """If nobody else has changed it."""
    name = asked.data("key")
    kv = (await asked.client.kv.get(name)).kv
    if kv is None:
        raise HTTPException(404, "key not found")

    async def do() -> str | None:
        done = await asked.client.kv.compare_and_delete(name, expected_revision=kv.mod_revision)
        return "The key was deleted." if done.succeeded else None

    return Plan(
        title=f"Delete {shown(name)}",
        effects=(f"The key and its value ({len(kv.value):,} bytes) will be deleted.",),
        do=do,
        back=link("/keys", prefix=name[: name.rfind(b"/") + 1]),
        seen=kv.mod_revision,
    )


@action("Delete all matching keys", changes_keys)
async def delete_keys(asked: Asked) -> Plan:
    """But for those that are written meanwhile."""
    prefix = asked.data("prefix")
    found = await asked.client.kv.count(KeyRange.prefix(prefix))
    seen = asked.number("seen") or found.header.revision

    async def do() -> str:
        deleted = await _delete_unchanged(asked.client, KeyRange.prefix(prefix), seen)
        left = (await asked.client.kv.count(KeyRange.prefix(prefix))).count
        kept = f" {left:,} remain because of writes made after the preview." if left else ""
        return f"{deleted:,} keys were deleted.{kept}"

    return Plan(
        title=f"Delete all keys with prefix {shown(prefix)}" if prefix else "Delete all keys",
        effects=(f"{found.count:,} keys and their values will be deleted.",),
        do=do,
        back=link("/keys", prefix=prefix[: prefix.rstrip(b"/").rfind(b"/") + 1]),
        seen=seen,
        typed=shown(prefix) or "all keys",
        fields={"seen": str(seen)},
    )


async def _delete_unchanged(client: Client, keys: KeyRange, revision: int) -> int:
    """Deletes keys in steps, up to the first step in which one is newer than a revision. Returns how many."""
    deleted = 0
    while True:
        read = await client.kv.range(keys, page_size=DELETED_AT_ONCE, keys_only=True)
        if not read.kvs:
            return deleted
        step = KeyRange(keys.start, read.kvs[-1].key + b"\0")
        done = await client.kv.txn(
            compare=[Compare.mod_revision(step) < revision + 1], success=[DeleteRange(step)]
        )
        if not done.succeeded:
            return deleted
        deleted += len(read.kvs)
