"""Resumable uploads by tus 1.0, with the extensions creation, expiration and termination.

    POST /v1/users/{user_id}/media                                   creates an upload
    HEAD, PATCH, DELETE /v1/users/{user_id}/media/{media_id}/content   query, continue and delete it

The header `Tus-Resumable` distinguishes them from plain uploads and downloads. They share those paths and the
method UploadMedia, so a reverse proxy or a policy that allows uploads needs no further rule.
"""

from __future__ import annotations

import asyncio
import base64
import re
from dataclasses import dataclass
from email.utils import formatdate
from functools import cache
from urllib.parse import unquote_to_bytes

from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp

from kvraft.api.limits import MEDIA_METADATA_BYTES_MAX
from kvraft.gateway import media_headers, media_upload, transcoding
from kvraft.gateway.calls import GatewayCall
from kvraft.gateway.routes import Route, routes
from kvraft.gateway.slots import Slot
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Problem
from kvraft.v1.media_pb2 import DeleteMediaRequest, Media, UploadMediaRequest, UploadProgress

VERSION = "1.0.0"
RESPONSE_HEADERS = (
    "Location",
    "Tus-Extension",
    "Tus-Resumable",
    "Tus-Version",
    "Upload-Expires",
    "Upload-Length",
    "Upload-Metadata",
    "Upload-Offset",
)
_CAPABILITIES = {
    "Tus-Resumable": VERSION,
    "Tus-Version": VERSION,
    "Tus-Extension": "creation,expiration,termination",
}
_LINGER_S = 5.0
_CONTENT_TYPE = "application/offset+octet-stream"
_PATH = re.compile(r"/v1/users/(?P<user_id>[^/]+)/media(?:/?|/(?P<media_id>[^/]+)/content)")
_OF_ENDPOINT = {"POST": UploadMediaRequest.ACTION_CREATE}
_OF_UPLOAD = {
    "HEAD": UploadMediaRequest.ACTION_QUERY,
    "PATCH": UploadMediaRequest.ACTION_APPEND,
    "DELETE": UploadMediaRequest.ACTION_CANCEL,
}


@dataclass(frozen=True, slots=True)
class Match:
    """A tus request."""

    request: Request
    action: UploadMediaRequest.Action | None
    """None for OPTIONS."""
    variables: dict[str, bytes]


@cache
def route() -> Route:
    """Returns the route of plain uploads, whose query parameters apply too."""
    return next(each for each in routes() if each.method.name == "UploadMedia")


def match(request: Request, path: str) -> Match | None:
    """Returns None for a request of another protocol."""
    if (found := _PATH.fullmatch(path)) is None:
        return None
    verb = request.method
    if verb == "POST":
        verb = request.headers.get("x-http-method-override", verb)
    action = (_OF_UPLOAD if found["media_id"] else _OF_ENDPOINT).get(verb)
    if verb != "OPTIONS" and (action is None or not (verb == "PATCH" or "tus-resumable" in request.headers)):
        return None
    parts = found.groupdict().items()
    return Match(
        request, action, {name: unquote_to_bytes(raw.encode("latin-1")) for name, raw in parts if raw}
    )


def with_version(request: Request, response: ASGIApp) -> ASGIApp:
    """Adds the header that every response to a tus client needs, including errors."""
    if "tus-resumable" in request.headers and isinstance(response, Response):
        response.headers["Tus-Resumable"] = VERSION
    return response


async def answer(call: GatewayCall, slot: Slot, found: Match) -> Response:
    """Serves a request. Raises Problem, KvraftError."""
    request, action, query = found.request, found.action, found.request.scope["query_string"]
    if action is None:
        return Response(status_code=204, headers=_CAPABILITIES)
    if request.headers.get("tus-resumable") != VERSION:
        raise Problem(412, "INVALID_ARGUMENT", f"Tus-Resumable must be {VERSION}", headers=_CAPABILITIES)

    def parse(body: bytes) -> UploadMediaRequest:
        first = transcoding.request_of(route(), found.variables, query, body)
        assert isinstance(first, UploadMediaRequest)
        first.action = action
        _describe(first, request)
        return first

    first = await call.admit(b"", parse, request.scope["raw_path"] + query)
    assert isinstance(first, UploadMediaRequest)
    slot.release()  # it proceeds at the client's pace
    relaying = asyncio.create_task(media_upload.relay(call.caller, first, request))
    try:
        response = await asyncio.shield(relaying)
    except asyncio.CancelledError:  # the server cancels a request that is cut, and may still hold content
        asyncio.get_running_loop().call_later(_LINGER_S, relaying.cancel)
        relaying.add_done_callback(lambda task: task.cancelled() or task.exception())
        raise
    if action == first.ACTION_CANCEL:
        if response.HasField("media"):
            await _delete(call, response.media)
        return Response(status_code=204)
    headers = _headers_of(response.progress)
    if action == first.ACTION_CREATE:
        # A relative URL is also correct behind a proxy that changes the host or adds a prefix.
        directory = "" if request.scope["path"].endswith("/") else "media/"
        owner = f"?userId={first.user_id}" if first.user_id in (".", "..") else ""
        location = f"{directory}{first.media_id}/content{owner}"
        return Response(status_code=201, headers={**headers, "Location": location})
    return Response(status_code=200 if action == first.ACTION_QUERY else 204, headers=headers)


async def _delete(call: GatewayCall, media: Media) -> None:
    """Terminates a complete upload. A client that only cleans up must not take a file from its recipients."""
    call.caller.allowance.check_method("DeleteMedia")
    if media.references:
        raise invalid("a message references the file; to delete it, omit `/content` from the path")
    await call.invoke(DeleteMediaRequest(user_id=media.user_id, media_id=media.media_id))


def _describe(first: UploadMediaRequest, request: Request) -> None:
    """Completes the request from the headers. Raises Problem, InvalidArgument."""
    if first.action == first.ACTION_APPEND:
        if request.headers.get("content-type", "").lower() != _CONTENT_TYPE:
            raise Problem(415, "INVALID_ARGUMENT", f"Content-Type must be {_CONTENT_TYPE}")
        first.offset = _number(request, "Upload-Offset")
    elif first.action == first.ACTION_CREATE:
        header = request.headers.get("upload-metadata", "")
        metadata = _metadata(header)
        if len(header) <= MEDIA_METADATA_BYTES_MAX and header.isascii() and header.isprintable():
            first.metadata = header
        first.size_bytes = _number(request, "Upload-Length")
        first.media_id = first.media_id or media_upload.new_media_id(request)
        first.file_name = first.file_name or metadata.get("filename", "")
        first.mime_type = first.mime_type or metadata.get("filetype", "")
        if digest := first.sha256 or metadata.get("sha256", "").encode():
            first.sha256 = media_headers.sha256_of(digest, {})


def _number(request: Request, name: str) -> int:
    text = request.headers.get(name, "")
    if not re.fullmatch(r"[0-9]{1,19}", text):
        raise invalid(f"{name} must be a number of bytes")
    return int(text)


def _metadata(header: str) -> dict[str, str]:
    """Returns the entries of Upload-Metadata that describe a file. Others may be binary."""
    pairs = (each.strip().partition(" ") for each in header.split(","))
    try:
        return {
            key: base64.b64decode(value, validate=True).decode()
            for key, _, value in pairs
            if key in ("filename", "filetype", "sha256")
        }
    except ValueError:
        raise invalid("the values of Upload-Metadata must be UTF-8 text in base64") from None


def _headers_of(progress: UploadProgress) -> dict[str, str]:
    metadata = {"filename": progress.file_name, "filetype": progress.mime_type}
    headers = {
        "Cache-Control": "no-store",
        "Upload-Length": str(progress.size_bytes),
        "Upload-Offset": str(progress.received_bytes),
        "Upload-Metadata": progress.metadata.strip()  # gRPC allows outer spaces, and HTTP does not
        or ",".join(
            f"{key} {base64.b64encode(value.encode()).decode()}" for key, value in metadata.items() if value
        ),
    }
    if progress.HasField("expire_time"):
        headers["Upload-Expires"] = formatdate(progress.expire_time.seconds, usegmt=True)
    return headers
