"""Keys and values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise

from starlette.exceptions import HTTPException

from kvraft.api.limits import VALUE_BYTES_MAX
from kvraft.client import Access, Client, Compare, DeleteRange, Grant, KeyRange, KeyValue
from kvraft.console.page_request import PageRequest, link
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import FORMS, difference, editable_forms, printable
from kvraft.proxy.parsing import off_loop

ROWS = 50
DELETE_BATCH_SIZE = 500


@dataclass(frozen=True, slots=True)
class Entry:
    """A row of the key listing."""

    name: bytes
    """A key, or the common prefix of a folder."""
    kv: KeyValue | None
    """None for a folder."""


async def entries_of(
    client: Client, prefix: bytes, delimiter: bytes, start: bytes, owner: str | None = None
) -> tuple[list[Entry], bytes]:
    """Returns the entries with a prefix from `start` on, and the next page's start. Keys with a delimiter
    after the prefix form one folder, and are skipped however many they are."""
    found: list[Entry] = []
    rest = KeyRange(max(start, prefix), KeyRange.prefix(prefix).end)
    while len(found) <= ROWS and not rest.is_empty:
        read = await client.kv.range(rest, page_size=ROWS + 1, keys_only=True, owner=owner)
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


def _owner_of(request: PageRequest) -> str | None:
    """Returns the owner whose keys a page is about. An empty form field stands for none."""
    return request.text("owner") or None


def _whose(owner: str | None) -> str:
    return "" if owner is None else f" of {printable(owner.encode())}"


@page("/keys", "Keys")
async def keys(request: PageRequest) -> Mapping[str, object]:
    """Lists the keys and folders under a prefix."""
    owner = _owner_of(request)
    prefix, delimiter = request.data("prefix"), request.data("delimiter", b"/")
    entries, following = await entries_of(request.client, prefix, delimiter, request.data("start"), owner)
    ends = [
        at + len(delimiter) for at in range(len(prefix)) if delimiter and prefix.startswith(delimiter, at)
    ]
    return {
        "owner": owner,
        "prefix": prefix,
        "delimiter": delimiter,
        "cut": max(ends, default=0),
        "folders": [(prefix[start:end], prefix[:end]) for start, end in pairwise([0, *ends])],
        "entries": entries,
        "next": link("/keys", owner=owner, prefix=prefix, delimiter=delimiter, start=following)
        if following
        else "",
    }


@page("/key", "Key", in_menu=False)
async def key(request: PageRequest) -> Mapping[str, object]:
    """Shows a key's value for editing."""
    name, owner = request.data("key"), _owner_of(request)
    kv = (await request.client.kv.get(name, owner=owner)).kv
    forms = await off_loop(editable_forms, b"" if kv is None else kv.value)
    form = request.text("as", next(iter(forms)))
    if form not in forms:
        raise HTTPException(400, f"this value cannot be shown as {form}")
    return {"key": name, "owner": owner, "kv": kv, "forms": forms, "form": form}


def key_write(*, key: bytes, **_owner: object) -> Grant:
    """Returns the permission to write a key. The node also checks that for its owner."""
    return Grant(Access.WRITE, KeyRange.single(key))


def prefix_write(*, prefix: bytes, **_owner: object) -> Grant:
    """Returns the permission to write all keys with a prefix."""
    return Grant(Access.WRITE, KeyRange.prefix(prefix))


@action("Save", key_write)
async def put_key(request: PageRequest) -> Plan:
    """Saves a value, unless the key has changed since the preview."""
    name, form, owner = request.data("key"), request.text("as"), _owner_of(request)
    if form not in FORMS:
        raise HTTPException(400, f"unknown value format {form!r}")
    title, back = f"Save {printable(name)}{_whose(owner)}", link("/key", owner=owner, key=name)
    fields = {"as": form, "value": request.text("value"), "revision": request.text("revision")}
    try:
        value = await off_loop(FORMS[form].read, fields["value"])
    except (ValueError, RecursionError) as error:
        warning = f"The value is not valid {form}: {error}"
        return Plan(title=title, effects=(), warning=warning, apply=None, back=back, fields=fields)
    if len(value) > VALUE_BYTES_MAX:
        warning = f"The value has {len(value):,} bytes; the limit is {VALUE_BYTES_MAX:,}."
        return Plan(title=title, effects=(), warning=warning, apply=None, back=back, fields=fields)
    kv = (await request.client.kv.get(name, owner=owner)).kv
    version, before = (0, b"") if kv is None else (kv.mod_revision, kv.value)
    effects = [
        f"Value size: {len(before):,} bytes before, {len(value):,} after."
        if kv
        else f"The key will be created with a value of {len(value):,} bytes."
    ]
    warning = ""
    if request.number("revision") != version:
        warning = (
            "The key was modified while you were editing. The diff compares your value with the current one."
        )
    old, new = await off_loop(editable_forms, before), await off_loop(editable_forms, value)
    common = next(candidate for candidate in (form, *FORMS) if candidate in old and candidate in new)

    async def apply() -> str | None:
        written = await request.client.kv.compare_and_set(
            name,
            value,
            expected_revision=version,
            lease_id=kv.lease_id if kv else 0,
            keep_expiry=bool(kv and kv.expire_time),
            owner=owner,
        )
        return f"Saved at revision {written.header.revision:,}." if written.succeeded else None

    return Plan(
        title=title,
        effects=effects,
        warning=warning,
        apply=apply,
        back=back,
        version=version,
        fields=fields | {"revision": str(version)},
        difference=await off_loop(difference, old[common], new[common]),
    )


@action("Delete", key_write)
async def delete_key(request: PageRequest) -> Plan:
    """Deletes a key, unless it has changed since the preview."""
    name, owner = request.data("key"), _owner_of(request)
    kv = (await request.client.kv.get(name, owner=owner)).kv
    if kv is None:
        raise HTTPException(404, "key not found")

    async def apply() -> str | None:
        done = await request.client.kv.compare_and_delete(
            name, expected_revision=kv.mod_revision, owner=owner
        )
        return "The key was deleted." if done.succeeded else None

    return Plan(
        title=f"Delete {printable(name)}{_whose(owner)}",
        effects=(f"The key and its value ({len(kv.value):,} bytes) will be deleted.",),
        apply=apply,
        back=link("/keys", owner=owner, prefix=name[: name.rfind(b"/") + 1]),
        version=kv.mod_revision,
    )


@action("Delete all matching keys", prefix_write)
async def delete_keys(request: PageRequest) -> Plan:
    """Deletes the keys with a prefix. No key that was written after the preview is deleted."""
    prefix, owner = request.data("prefix"), _owner_of(request)
    found = await request.client.kv.count(KeyRange.prefix(prefix), owner=owner)
    version = request.number("seen") or found.header.revision

    async def apply() -> str:
        deleted = await _delete_unchanged(request.client, KeyRange.prefix(prefix), owner, version)
        left = (await request.client.kv.count(KeyRange.prefix(prefix), owner=owner)).count
        kept = f" {left:,} remain because of writes made after the preview." if left else ""
        return f"{deleted:,} keys were deleted.{kept}"

    return Plan(
        title=f"Delete all keys{_whose(owner)}" + (f" with prefix {printable(prefix)}" if prefix else ""),
        effects=(f"{found.count:,} keys and their values will be deleted.",),
        apply=apply,
        back=link("/keys", owner=owner, prefix=prefix[: prefix.rstrip(b"/").rfind(b"/") + 1]),
        version=version,
        phrase=printable(prefix) or "all keys",
        fields={"seen": str(version)},
    )


async def _delete_unchanged(client: Client, keys: KeyRange, owner: str | None, revision: int) -> int:
    """Deletes keys in batches, and returns their number. Stops at a batch with a key newer than
    `revision`."""
    deleted = 0
    while True:
        read = await client.kv.range(keys, page_size=DELETE_BATCH_SIZE, keys_only=True, owner=owner)
        if not read.kvs:
            return deleted
        step = KeyRange(keys.start, read.kvs[-1].key + b"\0")
        done = await client.kv.txn(
            compare=[Compare.mod_revision(step) < revision + 1], success=[DeleteRange(step)], owner=owner
        )
        if not done.succeeded:
            return deleted
        deleted += len(read.kvs)
