"""Keys and values as lines of a file: what `export` writes and `import` reads (docs/reference/kvctl.md)."""

from __future__ import annotations

import base64
import json
import time
from typing import Any, NamedTuple

from kvctl import library
from kvctl.arguments.encoding import printable_json
from kvctl.import_export.json_lines import BadLineError, Fields
from kvraft.api.limits import KEY_BYTES_MAX, OWNED_KEY_BYTES_MAX, USER_ID_BYTES_MAX, VALUE_BYTES_MAX

_FORMS = ("", "_b64", "_hex")
_METADATA = ("create_revision", "mod_revision", "version", "lease_id")
FIELDS = frozenset(
    {
        "expire_time",
        "owner",
        "ttl_s",
        "type",
        *_METADATA,
        *(name + form for name in ("key", "value") for form in _FORMS),
    }
)


def render(kv: library.KeyValue, ttl_s: float | None, owner: str | None = None) -> bytes:
    """Returns the line of a key. `ttl_s`: the remaining time of its lease."""
    fields: dict[str, Any] = {**_field("key", kv.key), **_field("value", kv.value)}
    if owner is not None:
        fields["owner"] = owner
    if kv.lease_id:
        fields |= {"lease_id": kv.lease_id, "ttl_s": ttl_s}
    if kv.expire_time:
        fields["expire_time"] = kv.expire_time.isoformat()
    return printable_json(json.dumps(fields, ensure_ascii=False, separators=(",", ":"))).encode() + b"\n"


class Record(NamedTuple):
    """A key to import."""

    key: bytes
    value: bytes
    deadline_s: float | None
    """When the key expires, as Unix time."""
    is_leased: bool = False
    """Whether the key was attached to a lease whose TTL the input lacks."""
    owner: str | None = None

    def check(self) -> None:
        """Raises BadLineError if the key, the value or the owner exceeds a limit."""
        key, size = self.key, len(self.value)
        key_max = KEY_BYTES_MAX if self.owner is None else OWNED_KEY_BYTES_MAX
        if not 1 <= len(key) <= key_max:
            raise BadLineError(f"key {key[:80]!r} has {len(key):,} bytes; 1 to {key_max} are allowed")
        if self.owner is not None and not _is_valid_owner(self.owner):
            raise BadLineError(f"`owner` must have 1 to {USER_ID_BYTES_MAX} bytes and no control character")
        if size > VALUE_BYTES_MAX:
            raise BadLineError(
                f"the value of {key[:80]!r} has {size:,} bytes; at most {VALUE_BYTES_MAX:,} are allowed"
            )


def _is_valid_owner(owner: str) -> bool:
    return 1 <= len(owner.encode()) <= USER_ID_BYTES_MAX and min(owner) >= " " and "\x7f" not in owner


def deadline_after(ttl_s: float | None) -> float | None:
    """Returns the deadline of a key whose remaining time has just been read."""
    return None if ttl_s is None else time.time() + ttl_s


def parse(fields: Fields) -> Record:
    """Reads a line. Raises BadLineError."""
    key = data_of(fields, "key")
    if (kind := fields.text("type", "string")).lower() != "string":
        raise BadLineError(f"key {key[:80]!r} has the unsupported type {kind}")
    if _is_from_etcdctl(fields):
        raise BadLineError(
            "this looks like etcdctl's JSON, where `key` and `value` are base64: rename them to `key_b64` "
            "and `value_b64`, or remove `create_revision` if they are text"
        )
    ttl_s, expire_time = fields.number("ttl_s"), fields.time("expire_time")
    if ttl_s is not None and expire_time:
        raise BadLineError("`ttl_s` and `expire_time` conflict; keep only one")
    deadline_s = expire_time.timestamp() if expire_time else deadline_after(ttl_s)
    is_leased = deadline_s is None and fields.text("lease_id", "") not in ("", "0")
    if is_leased and "mod_revision" in fields:  # an export of 0.9.0 has no such field, and still imports
        raise BadLineError(
            f"key {key[:80]!r} has a lease, whose TTL `ls` does not print; use 'kvctl export', or make such "
            "keys permanent with --ignore-field lease_id"
        )
    owner = fields.text("owner", "") if "owner" in fields else None
    return Record(key, data_of(fields, "value"), deadline_s, is_leased, owner)


def _is_from_etcdctl(fields: Fields) -> bool:
    if "create_revision" not in fields or "lease_id" in fields or "key_b64" in fields:
        return False
    try:
        return bool(fields.from_base64("key") + fields.from_base64("value"))
    except BadLineError:
        return False


def _field(name: str, data: bytes) -> dict[str, str]:
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_b64": base64.b64encode(data).decode()}


def data_of(fields: Fields, name: str) -> bytes:
    """`ls -o json` prints two forms of the same bytes. They differ if only one was edited."""
    forms = {}
    if name in fields:
        forms[name] = fields.content(name).encode()
    if (form := f"{name}_b64") in fields:
        forms[form] = fields.from_base64(form)
    if (form := f"{name}_hex") in fields:
        forms[form] = fields.from_hex(form)
    if not forms:
        raise fields.missing(f"`{name}` or `{name}_b64`")
    data, *others = set(forms.values())
    if others:
        raise BadLineError(f"`{'` and `'.join(forms)}` conflict; keep only one")
    return data
