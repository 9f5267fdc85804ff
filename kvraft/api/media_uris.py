"""The URIs of media files: `kvraft://media/USER_ID/MEDIA_ID`, with the user ID percent-encoded."""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

from kvraft.api.limits import MEDIA_ID_BYTES_MAX, USER_ID_BYTES_MAX

PREFIX = "kvraft://media/"
MEDIA_ID = re.compile(rf"[A-Za-z0-9_-]{{1,{MEDIA_ID_BYTES_MAX}}}")
NOT_IN_FILE_NAME = re.compile(r"[/\\\x00-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]")
"""Includes the directional overrides, which can disguise an extension."""
ACCEPTED = ("kvraft-upload", "accepted")
"""The response header with which a node asks for the content of an upload."""


def uri_of(user_id: str, media_id: str) -> str:
    """Returns the URI of a file."""
    return f"{PREFIX}{quote(user_id, safe='')}/{media_id}"


def is_ours(uri: str) -> bool:
    """Returns whether a URI claims to name a file in kvraft, even if it is malformed."""
    return uri.startswith(PREFIX)


def parse(uri: str) -> tuple[str, str] | None:
    """Returns the user ID and media ID of a URI that `uri_of` can return, or None for any other."""
    owner, _, media_id = uri.removeprefix(PREFIX).partition("/")
    user_id = unquote(owner)
    is_valid = 0 < len(user_id.encode()) <= USER_ID_BYTES_MAX and "\0" not in user_id
    if is_valid and MEDIA_ID.fullmatch(media_id) and uri_of(user_id, media_id) == uri:
        return user_id, media_id
    return None
