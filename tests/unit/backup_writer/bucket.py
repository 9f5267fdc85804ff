"""An S3-compatible server on loopback that can be slow or locked, forbid deletions, or fail single requests.

It has the errors of S3, and its rules for checksums, ranges and multipart uploads.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import re
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit
from uuid import uuid4

_CHUNK_BYTES = 16 << 10
_TIME = "<LastModified>2026-01-01T00:00:00Z</LastModified>"
_CHECKSUM = "x-amz-checksum-sha256"

ERRORS = {
    "InternalError": 500,
    "SlowDown": 503,
    "RequestTimeout": 400,
    "OperationAborted": 409,
    "AccessDenied": 403,
}

_Response = tuple[int, bytes, dict[str, object]]


def _xml(root: str, content: str) -> bytes:
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<{root}>{content}</{root}>'.encode()


def _error(status: int, code: str, message: str, details: str = "") -> _Response:
    content = f"<Code>{code}</Code><Message>{message}</Message>{details}<RequestId>{uuid4()}</RequestId>"
    return status, _xml("Error", content), {}


def _sha256(data: bytes) -> str:
    return base64.b64encode(hashlib.sha256(data).digest()).decode()


class Bucket(ThreadingHTTPServer):
    """The bucket `bucket`. It checks no signature."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.name = "bucket"
        self.objects: dict[str, bytes] = {}
        self.uploads: dict[str, tuple[bool, dict[int, bytes]]] = {}
        """Whether each incomplete upload has checksums, and its parts."""
        self.parts_max, self.part_bytes_min = 10_000, 5 << 20
        self.requests = Counter[str]()
        self.delay_s = 0.0
        self.bytes_per_s = 0.0
        """Of the link that all requests share; 0: unlimited."""
        self.is_locked = self.forbids_deletion = self.forbids_writes = self.has_expired_token = False
        self.page_keys = 1_000
        self.has_wrong_tokens = False
        """Whether a continuation token leads to an empty page, as one of SeaweedFS 4.09 can."""
        self.fault: Callable[[str], str | None] = lambda _: None
        """Takes a request's method and target. Returns a key of `ERRORS`; "hang" or "reset", which happen in
        place of the request; or "lose", "cut" or "stall", which affect its response, the last two halfway."""
        self.ended = threading.Event()
        self.active = self.active_max = 0
        self.lock = threading.Lock()
        self._link = threading.Lock()

    def carry(self, size_bytes: int) -> None:
        if self.bytes_per_s:
            with self._link:
                time.sleep(size_bytes / self.bytes_per_s)


@contextlib.contextmanager
def serving() -> Iterator[Bucket]:
    with Bucket() as bucket:
        threading.Thread(target=bucket.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield bucket
        finally:
            bucket.ended.set()
            bucket.shutdown()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Bucket

    def _serve(self) -> None:
        bucket, url, body = self.server, urlsplit(self.path), bytearray()
        while left := int(self.headers.get("Content-Length", 0)) - len(body):
            if not (chunk := self.rfile.read(min(left, _CHUNK_BYTES))):
                return
            bucket.carry(len(chunk))
            body += chunk
        with bucket.lock:
            bucket.requests[self.command] += 1
            bucket.active += 1
            bucket.active_max = max(bucket.active_max, bucket.active)
        time.sleep(bucket.delay_s)
        query = {name: value for name, (value,) in parse_qs(url.query, keep_blank_values=True).items()}
        fault = bucket.fault(f"{self.command} {self.path}")
        with bucket.lock:
            bucket.active -= 1
            name, _, key = unquote(url.path)[1:].partition("/")
            if fault in ERRORS:
                response = _error(ERRORS[fault], fault, "A fault of the test.")
            elif fault not in ("hang", "reset"):
                response = self._refusal(name, bytes(body)) or self._respond(key, query, bytes(body))
        if fault not in ("hang", "reset", "lose"):
            with contextlib.suppress(ConnectionError):
                self._send(*response, is_cut=fault in ("cut", "stall"))
        if fault in ("hang", "stall"):
            bucket.ended.wait()
        if fault == "reset":
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.connection.close()
        self.close_connection = fault is not None

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve  # noqa: N815

    def _send(self, status: int, content: bytes, headers: dict[str, object], *, is_cut: bool) -> None:
        self.send_response(status)
        usual = {"Content-Length": len(content), "ETag": 1, "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        for name, value in (usual | headers).items():
            self.send_header(name, str(value))
        self.end_headers()
        sent = b"" if self.command == "HEAD" else content[: len(content) // 2 if is_cut else None]
        for start in range(0, len(sent), _CHUNK_BYTES):
            self.server.carry(min(_CHUNK_BYTES, len(sent) - start))
            self.wfile.write(sent[start : start + _CHUNK_BYTES])

    def _refusal(self, name: str, body: bytes) -> _Response | None:
        if self.server.has_expired_token:
            token = f"<Token-0>{self.headers['x-amz-security-token']}</Token-0>"
            return _error(400, "ExpiredToken", "The provided token has expired.", token)
        if name != self.server.name:
            return _error(404, "NoSuchBucket", "The specified bucket does not exist")
        if self.server.forbids_writes and self.command in ("PUT", "POST"):
            return _error(403, "AccessDenied", "Access Denied")
        if self.command != "PUT":
            return None
        if (checksum := self.headers[_CHECKSUM]) and checksum != _sha256(body):
            return _error(400, "BadDigest", "The SHA256 you specified did not match the calculated checksum.")
        if self.server.is_locked and not checksum:
            return _error(
                400,
                "InvalidRequest",
                "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object "
                "Lock parameters",
            )
        return None

    def _respond(self, key: str, query: dict[str, str], body: bytes) -> _Response:
        bucket = self.server
        match self.command:
            case _ if "uploadId" in query:
                return self._upload(key, query, body)
            case "GET" if not key:
                return 200, self._listing(query), {}
            case "GET" | "HEAD":
                return self._get(key)
            case "PUT":
                bucket.objects[key] = body
                return 200, b"", {}
            case "POST" if "uploads" in query:
                bucket.uploads[upload_id := uuid4().hex] = "x-amz-checksum-algorithm" in self.headers, {}
                return 200, _xml("InitiateMultipartUploadResult", f"<UploadId>{upload_id}</UploadId>"), {}
            case "DELETE" if not bucket.forbids_deletion:
                bucket.objects.pop(key, None)
                return 204, b"", {}
        return _error(403, "AccessDenied", "Access Denied")

    def _get(self, key: str) -> _Response:
        if (data := self.server.objects.get(key)) is None:
            return _error(404, "NoSuchKey", "The specified key does not exist.")
        tag: dict[str, object] = {"ETag": f'"{hashlib.sha256(data).hexdigest()[:32]}"'}
        if not (span := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", ""))):
            return 200, data, tag
        start, end = int(span[1]), min(int(span[2]) + 1, len(data))
        if start >= end:
            return _error(416, "InvalidRange", "The requested range is not satisfiable")
        return 206, data[start:end], tag | {"Content-Range": f"bytes {start}-{end - 1}/{len(data)}"}

    def _upload(self, key: str, query: dict[str, str], body: bytes) -> _Response:
        bucket = self.server
        if (upload_id := query["uploadId"]) not in bucket.uploads:
            return _error(404, "NoSuchUpload", "The specified upload does not exist.")
        if self.command == "POST":
            return self._complete(key, upload_id, body.decode())
        if self.command == "DELETE":
            del bucket.uploads[upload_id]
            return 204, b"", {}
        has_checksums, parts = bucket.uploads[upload_id]
        if not 1 <= (number := int(query["partNumber"])) <= bucket.parts_max:
            limits = f"between 1 and {bucket.parts_max}, inclusive"
            return _error(400, "InvalidArgument", f"Part number must be an integer {limits}")
        if has_checksums != (_CHECKSUM in self.headers):
            return _error(400, "InvalidRequest", "Checksum Type mismatch occurred")
        parts[number] = body
        return 200, b"", {_CHECKSUM: self.headers[_CHECKSUM]} if has_checksums else {}

    def _complete(self, key: str, upload_id: str, body: str) -> _Response:
        has_checksums, parts = self.server.uploads[upload_id]
        numbers = [int(each) for each in re.findall(r"<PartNumber>(\d+)<", body)]
        if numbers != sorted(set(numbers)):
            return _error(400, "InvalidPartOrder", "The list of parts was not in ascending order.")
        if not numbers or not parts.keys() >= set(numbers):
            return _error(400, "InvalidPart", "One or more of the specified parts could not be found.")
        listed = [parts[each] for each in numbers]
        if has_checksums and re.findall("<ChecksumSHA256>(.*?)<", body) != list(map(_sha256, listed)):
            return _error(400, "InvalidRequest", "The request must include the checksum for each part.")
        if any(len(each) < self.server.part_bytes_min for each in listed[:-1]):
            return _error(400, "EntityTooSmall", "Your proposed upload is smaller than the minimum size")
        self.server.objects[key] = b"".join(listed)
        del self.server.uploads[upload_id]
        return 200, _xml("CompleteMultipartUploadResult", "<ETag>1</ETag>"), {}

    def _listing(self, query: dict[str, str]) -> bytes:
        prefix, objects = query.get("prefix", ""), self.server.objects
        after, size = query.get("continuation-token") or query.get("start-after", ""), self.server.page_keys
        keys = sorted(key for key in objects if key.startswith(prefix) and key > after)
        if self.server.has_wrong_tokens and "continuation-token" in query:
            keys = []
        if "delimiter" in query:
            paths = (key.removeprefix(prefix).partition("/") for key in keys)
            folders = sorted({prefix + folder for folder, slash, _ in paths if slash})
            listed = [f"<CommonPrefixes><Prefix>{each}/</Prefix></CommonPrefixes>" for each in folders]
        else:
            listed = [
                f"<Contents><Key>{k}</Key><Size>{len(objects[k])}</Size>{_TIME}</Contents>"
                for k in keys[:size]
            ]
            listed += (
                [f"<NextContinuationToken>{keys[size - 1]}</NextContinuationToken>"] if keys[size:] else []
            )
        return _xml("ListBucketResult", "".join(listed))

    def log_message(self, *_: object) -> None:
        """Nothing is logged."""
