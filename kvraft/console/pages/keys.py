"""Keys and values."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby, pairwise
from sys import getsizeof

from starlette.exceptions import HTTPException

from kvraft.api.limits import VALUE_BYTES_MAX
from kvraft.client import (
    Access,
    Client,
    Compare,
    Delete,
    DeleteRange,
    Grant,
    KeyRange,
    KeyValue,
    KvraftError,
    RangePage,
    Users,
)
from kvraft.console.failures import cause_of
from kvraft.console.page_request import PageRequest, Parameters, link
from kvraft.console.plans import Plan, in_steps
from kvraft.console.table import action, page
from kvraft.console.values import FORMS, editable_forms, printable, read_value, value_difference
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
    client: Client, ranges: Sequence[KeyRange], prefix: bytes, delimiter: bytes, owner: str | None
) -> tuple[list[Entry], bytes]:
    """Returns the entries in some ordered ranges of a prefix, and the next page's start. Keys with a
    delimiter after the prefix form one folder, and are skipped however many they are."""
    found: list[Entry] = []
    after = b""
    for keys in ranges:
        while len(found) <= ROWS and not (rest := KeyRange(max(keys.start, after), keys.end)).is_empty:
            read = await _first_keys(client, rest, ROWS + 1, owner)
            for kv in read.kvs:
                if found and found[-1].kv is None and kv.key.startswith(found[-1].name):
                    continue
                end = kv.key.find(delimiter, len(prefix)) if delimiter else -1
                found.append(Entry(kv.key, kv) if end < 0 else Entry(kv.key[: end + len(delimiter)], None))
            if found:
                last = found[-1]
                after = KeyRange.prefix(last.name).end if last.kv is None else last.name + b"\0"
            if not (read.next_page_token and after):
                break
    return found[:ROWS], found[ROWS].name if len(found) > ROWS else b""


async def _first_keys(client: Client, keys: KeyRange, count: int, owner: str | None) -> RangePage:
    """Returns the first page with any keys. Expired ones can fill a page."""
    read = partial(client.kv.range, keys, page_size=count, keys_only=True, owner=owner)
    found = await read()
    while found.next_page_token and not found.kvs:
        found = await read(page_token=found.next_page_token)
    return found


def _granted(request: PageRequest) -> list[KeyRange]:
    """Returns the key ranges that the login may read, in order."""
    if request.is_allowed(Grant(Access.READ, KeyRange())):
        return [KeyRange()]
    return sorted(
        {each for each in request.scopes() if isinstance(each, KeyRange)}, key=lambda each: each.start
    )


def _common(first: KeyRange, second: KeyRange) -> KeyRange:
    return KeyRange(max(first.start, second.start), min(filter(None, (first.end, second.end)), default=b""))


def _reads_keys(request: PageRequest) -> bool:
    return request.may_read_some(KeyRange)


def _owner_of(request: Parameters) -> str | None:
    """Returns the owner whose keys a page is about. An empty form field stands for none."""
    return request.id("owner") or None


def _whose(owner: str | None) -> str:
    return "" if owner is None else f" of {printable(owner)}"


@page("/keys", "Keys", _reads_keys)
async def keys(request: PageRequest) -> Mapping[str, object]:
    """Lists the keys and folders under a prefix that the login may read."""
    owner = _owner_of(request)
    prefix, delimiter = request.key("prefix"), request.key("delimiter", "/")
    wanted = KeyRange(max(request.key("start"), prefix), KeyRange.prefix(prefix).end)
    granted = _granted(request)
    ranges = [_common(wanted, each) for each in granted]
    entries, following = await entries_of(request.client, ranges, prefix, delimiter, owner)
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
        "granted": [] if granted == [KeyRange()] else granted,
        "next": link("/keys", owner=owner, prefix=prefix, delimiter=delimiter, start=following)
        if following
        else "",
    }


@page("/key", "Key", _reads_keys, in_menu=False)
async def key(request: PageRequest) -> Mapping[str, object]:
    """Shows a key's value, or a draft of it, for editing.

    The URL has the revision at which editing began. After Back, a browser restores the text that was typed,
    which a hidden field would pair with the current revision."""
    name, owner = request.key("key"), _owner_of(request)
    kv = (await request.client.kv.get(name, owner=owner)).kv
    revision, value = (0, b"") if kv is None else (kv.mod_revision, kv.value)
    has_draft, is_outdated = request.has("value"), request.number("revision") != revision
    if not request.has("revision") or (is_outdated and request.is_reload and not has_draft):
        url = link("/key", owner=owner, key=name, revision=revision, show=request.text("show") or None)
        raise HTTPException(303, headers={"Location": url})
    forms, problem = await off_loop(editable_forms, value), ""
    form, draft = request.text("as"), request.text("value")
    if has_draft and draft.replace("\r\n", "\n") != forms.get(form):
        try:
            forms = await off_loop(editable_forms, await off_loop(read_value, form, draft))
        except ValueError as error:
            forms, problem = forms | {form: draft}, cause_of(error)
    wanted = request.text("show") or next(iter(forms))
    if not problem and wanted not in forms:
        problem = f"This value cannot be shown as {wanted}."
    if not problem:
        form = wanted
    elif form not in forms:
        form = next(iter(forms))
    return {
        "key": name,
        "owner": owner,
        "kv": kv,
        "forms": forms,
        "tabs": [each for each in FORMS if each in (*forms, "text", "hex")],
        "form": form,
        "problem": problem,
        "is_outdated": is_outdated,
    }


def _write(keys: KeyRange, owner: str | None) -> list[Grant]:
    return [Grant(Access.WRITE, scope) for scope in (keys, *([Users(owner)] if owner else ()))]


def key_write(target: Parameters) -> list[Grant]:
    """Returns the permissions to write a key."""
    return _write(KeyRange.single(target.key("key")), _owner_of(target))


def prefix_write(target: Parameters) -> list[Grant]:
    """Returns the permissions to write all keys with a prefix."""
    return _write(KeyRange.prefix(target.key("prefix")), _owner_of(target))


@action("Save", key_write, {"value": "Value", "as": "", "revision": ""})
async def put_key(request: PageRequest) -> Plan:
    """Saves a value, unless the key has changed since the preview."""
    name, form, owner = request.key("key"), request.text("as"), _owner_of(request)
    if not request.has("value"):
        raise HTTPException(404, "this draft has expired; open the key and edit it again")
    value = await off_loop(read_value, form, request.text("value"))
    if len(value) > VALUE_BYTES_MAX:
        raise ValueError(f"the value has {len(value):,} bytes; the limit is {VALUE_BYTES_MAX:,}")
    kv = (await request.client.kv.get(name, owner=owner)).kv
    revision, before = (0, b"") if kv is None else (kv.mod_revision, kv.value)
    has_ttl, lease_id = bool(kv and kv.expire_time), kv.lease_id if kv else 0
    difference = await off_loop(value_difference, before, value, form)
    effects = [
        f"Value size: {len(before):,} bytes before, {len(value):,} after."
        if kv
        else f"The key will be created with a value of {len(value):,} bytes, and will not expire."
    ]
    if has_ttl or lease_id:
        effects.append(f"The key keeps its {'expiry time' if has_ttl else 'lease'}.")
    warning = ""
    if request.number("revision") != revision:
        warning = (
            "The key was modified while you were editing. The diff compares your value with the current one."
        )

    async def apply() -> str | None:
        written = await request.client.kv.compare_and_set(
            name,
            value,
            expected_revision=revision,
            lease_id=lease_id,
            keep_expiry=has_ttl,
            owner=owner,
        )
        return f"Saved at revision {written.header.revision:,}." if written.succeeded else None

    return Plan(
        title=f"Save {printable(name)}{_whose(owner)}",
        effects=effects,
        warning=warning,
        apply=apply,
        back=link("/key", owner=owner, key=name),
        state=(revision, has_ttl),
        difference=difference,
        size_bytes=sum(map(getsizeof, difference)),
    )


@action("Delete", key_write)
async def delete_key(request: PageRequest) -> Plan:
    """Deletes a key, unless it has changed since the preview."""
    name, owner = request.key("key"), _owner_of(request)
    kv = (await request.client.kv.get(name, owner=owner)).kv
    if kv is None:
        raise HTTPException(404, "key not found")
    is_same = Compare.mod_revision(name) == kv.mod_revision

    async def apply() -> str | None:
        done = await request.client.kv.txn(compare=[is_same], success=[Delete(name)], owner=owner, audit=True)
        return "The key was deleted." if done.succeeded else None

    return Plan(
        title=f"Delete {printable(name)}{_whose(owner)}",
        effects=(f"The key and its value ({len(kv.value):,} bytes) will be deleted.",),
        apply=apply,
        back=link("/keys", owner=owner, prefix=name[: name.rfind(b"/") + 1]),
        state=kv.mod_revision,
    )


@action("Delete all matching keys", prefix_write)
async def delete_keys(request: PageRequest) -> Plan:
    """Deletes the keys with a prefix. No key that was written after the preview is deleted."""
    prefix, owner = request.key("prefix"), _owner_of(request)
    keys = KeyRange.prefix(prefix)
    found = await request.client.kv.count(keys, owner=owner)

    async def apply() -> str:
        deleted = 0
        with in_steps(lambda: f"{deleted:,} keys were deleted." if deleted else ""):
            async for count in _delete_older(request.client, keys, owner, found.header.revision):
                deleted += count
            left = (await request.client.kv.count(keys, owner=owner)).count
        kept = f" {left:,} remain, because they were written after the preview." if left else ""
        return f"{deleted:,} keys were deleted.{kept}"

    return Plan(
        title=f"Delete all keys{_whose(owner)}" + (f" with prefix {printable(prefix)}" if prefix else ""),
        effects=(
            f"{found.count:,} keys and their values will be deleted.",
            "Keys that are written after this preview are kept.",
        ),
        apply=apply,
        back=link("/keys", owner=owner, prefix=prefix[: prefix.rstrip(b"/").rfind(b"/") + 1]),
        phrase=printable(prefix) or "all keys",
    )


async def _delete_older(
    client: Client, rest: KeyRange, owner: str | None, revision: int
) -> AsyncIterator[int]:
    """Deletes the keys that were last written by `revision`, and yields the number in each transaction."""
    page_size = DELETE_BATCH_SIZE
    while not rest.is_empty:
        read = await _first_keys(client, rest, page_size, owner)
        if not read.kvs:
            return
        for is_older, run in groupby(read.kvs, lambda kv: kv.mod_revision <= revision):
            names = [kv.key for kv in run]
            step = KeyRange(names[0], names[-1] + b"\0")
            if is_older:
                if not await _delete_run(client, step, owner, revision, may_split=len(names) > 1):
                    page_size = max(1, len(names) // 2)
                    break
                yield len(names)
                page_size = min(DELETE_BATCH_SIZE, page_size + 1)
            rest = KeyRange(step.end, rest.end)


async def _delete_run(
    client: Client, run: KeyRange, owner: str | None, revision: int, *, may_split: bool
) -> bool:
    """Deletes a range. Returns False if it has a key from after `revision`, or must be split for its size."""
    is_older = Compare.mod_revision(run) < revision + 1
    try:
        done = await client.kv.txn(compare=[is_older], success=[DeleteRange(run)], owner=owner, audit=True)
    except KvraftError as error:
        if may_split and error.reason == "RANGE_TOO_LARGE":
            return False
        raise
    return done.succeeded
