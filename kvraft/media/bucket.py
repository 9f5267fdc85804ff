"""An S3-compatible bucket, through obstore, for media and the log archive.

obstore counts the time for its retries from the start of a request, and does not retry a listing whose
response is cut. So this module retries, and resumes a download or a listing where it stopped. Only the
parts of a multipart upload, which obstore does not expose, are left to its retries.

obstore is imported at the first use, so a node without a bucket does not pay for it.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import re
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar

from kvraft.media.settings import S3_SCHEME

if TYPE_CHECKING:
    from obstore import GetOptions
    from obstore.store import S3Store

RETRY_S = 5.0
"""The total backoff after which a request that has made no progress fails."""
TIMEOUT_S = 20.0
"""How long a response may be without progress. Also the total backoff of a transfer that has made some."""
SLOW_TIMEOUT_S = 300.0
"""The minimum for an upload on a slow link. obstore does not report the progress of an upload."""
PROBE_S = 2.0
"""The timeout of the small request that tells a slow link or a lost connection from a hung bucket."""
BACKOFF_S_MIN, BACKOFF_S_MAX = 0.1, 1.0
_UPLOAD_BYTES_PER_S_MIN = _SMALL_BYTES = 64 << 10
_PAGE_NAMES = 1_000
_PARTS_AT_ONCE, _PART_RETRIES = 2, 30
_SIGNATURE_LIFETIME = timedelta(minutes=15)
"""obstore retries a request with its first signature."""
_NEEDS_CHECKSUM = re.compile("Content-MD5|x-amz-checksum", re.IGNORECASE)
"""In the error of a bucket with Object Lock. Checksums are sent only then: some stores reject them."""
_ERROR_CHARACTERS_MAX = 1_000
_CREDENTIALS = ("AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI")

T = TypeVar("T")


class MissingBucketError(OSError):
    """The bucket does not exist."""


class _TransientError(OSError):
    """A connection error, throttling or a server error."""


class _TimedOutError(_TransientError):
    """A request or its connection has timed out."""


class _BeyondEndError(OSError):
    """A range begins at or after the end of its object."""


class Bucket:
    """The objects below `s3://BUCKET[/PREFIX]`. Every call blocks, and raises OSError."""

    def __init__(self, url: str, endpoint: str | None, region: str | None, endpoint_setting: str) -> None:
        """obstore reads the credentials from the standard AWS variables."""
        self.url, self._endpoint, self._region = url, endpoint, region
        self._endpoint_setting = endpoint_setting
        self._clients: dict[tuple[object, ...], S3Store] = {}
        self._sends_checksums = False
        self._slow_bytes: int | None = None
        """The size of the upload that has shown the link to be slow, or None if it is not."""

    def listing(self, prefix: str = "") -> dict[str, int]:
        """Returns the names and sizes of the objects in a folder, and below it. Each page is requested by the
        last name, because a continuation token of SeaweedFS 4.09 can skip the rest."""
        sizes, retries = dict[str, int](), _Retries(self._responds)
        while True:
            with retries.attempt():
                last = next(reversed(sizes), None)
                for (each,) in self._client().list(prefix or None, offset=last, chunk_size=1):
                    if each["path"] not in sizes:
                        sizes[each["path"]] = each["size"]
                        retries.note_progress()
                        if len(sizes) % _PAGE_NAMES == 0:
                            break
                else:
                    return sizes

    def folders(self) -> list[str]:
        """Returns the folders at the top."""
        return self._retried(lambda: list(self._client().list_with_delimiter()["common_prefixes"]))

    def download(self, name: str, span: tuple[int, int] | None = None) -> Iterator[bytes]:
        """Yields an object, or what it has of a range. Raises FileNotFoundError if there is none."""
        retries, version = _Retries(self._responds), None
        while span is None or span[0] < span[1]:
            options: GetOptions = {} if span is None else {"range": span}
            try:
                with retries.attempt(name):
                    result = self._client().get(name, options=options)
                    found = result.meta["e_tag"], result.meta["size"]
                    if version is not None and (found != version or not result.meta["e_tag"]):
                        raise OSError(f"{name} may have changed during its download")
                    version, span = found, result.range
                    for chunk in result.stream(min_chunk_size=1):  # an error would discard what it buffers
                        span = span[0] + len(chunk), span[1]
                        retries.note_progress()
                        yield chunk
                    return
            except _BeyondEndError:
                if version is not None:
                    raise OSError(f"{name} has changed during its download") from None
                return

    def delete(self, name: str) -> None:
        """Deletes an object, if it exists."""
        with contextlib.suppress(FileNotFoundError):
            self._retried(lambda: self._client().delete(name), name)

    def put(self, name: str, data: bytes | memoryview) -> None:
        """Stores an object with one request."""
        self._retried(lambda: self._put_once(name, data))

    def _put_once(self, name: str, data: bytes | memoryview) -> None:
        """Makes one attempt. If a large upload times out while the bucket responds, the link is slow. Large
        uploads then get a longer timeout, until that expires too or one of the same size is quick."""
        slow_bytes, began_s = self._slow_bytes, time.monotonic()
        is_large = len(data) > _SMALL_BYTES
        timeout_s = _slow_timeout_s(len(data)) if is_large and slow_bytes is not None else TIMEOUT_S
        try:
            with self._learning_checksums():
                self._client(timeout_s).put(name, data, use_multipart=False)
        except _TimedOutError:
            if is_large:
                is_link_slow = slow_bytes is None and self._responds()
                self._slow_bytes = len(data) if is_link_slow else None
            raise
        if slow_bytes is not None and len(data) >= slow_bytes and time.monotonic() - began_s < TIMEOUT_S / 4:
            self._slow_bytes = None

    def put_in_parts(self, name: str, chunks: Iterable[bytes], part_bytes: int) -> None:
        """Stores an object with a multipart upload. It appears only when it is complete. Also raises what
        `chunks` raises. It runs an event loop, so the calling thread must have none."""
        source, is_new = _Source(chunks), self._size_of(name) is None

        def upload() -> None:
            try:
                with self._learning_checksums():
                    asyncio.run(self._upload(name, source, part_bytes))
            except OSError as error:
                if source.is_started:  # its chunks are gone, so this must not be retried
                    raise OSError(str(error)) from None
                raise

        try:
            self._retried(upload)
        except OSError:
            if source.failure is not None:
                raise source.failure from None
            is_only_response_lost = (
                is_new and source.is_exhausted and self._size_of(name) == source.size_bytes
            )
            if not is_only_response_lost:
                raise

    async def _upload(self, name: str, source: _Source, part_bytes: int) -> None:
        """Runs a multipart upload for as long as the bucket responds to small requests."""
        client = self._client(_slow_timeout_s(_PARTS_AT_ONCE * part_bytes), _PART_RETRIES)
        uploading = asyncio.ensure_future(
            client.put_async(name, source.read(), chunk_size=part_bytes, max_concurrency=_PARTS_AT_ONCE)
        )
        responded_s = time.monotonic()
        try:
            while not (await asyncio.wait((uploading,), timeout=PROBE_S))[0]:
                if await asyncio.to_thread(self._is_serving) or uploading.done():
                    responded_s = time.monotonic()
                elif time.monotonic() - responded_s > TIMEOUT_S:
                    raise OSError(f"{self.url} has stopped responding")
            uploading.result()
        finally:
            uploading.cancel()

    def _size_of(self, name: str) -> int | None:
        """Returns the size of an object, or None if there is none."""
        try:
            return self._retried(lambda: self._client().head(name), name)["size"]
        except FileNotFoundError:
            return None

    def _is_serving(self) -> bool:
        """Returns whether a small request gets a response other than a server error. It may have to wait
        behind the parts of an upload, so a second attempt gets the full timeout."""
        return any(self._probe(_TransientError, timeout_s) for timeout_s in (PROBE_S, TIMEOUT_S))

    def _responds(self) -> bool:
        """Returns whether a small request ends quickly, even if with an error."""
        return self._probe(_TimedOutError, PROBE_S)

    def _probe(self, failure: type[OSError], timeout_s: float) -> bool:
        """Makes a small request, and returns False if it ends with that kind of failure."""
        try:
            with _translated():
                self._client(timeout_s).head("PROBE/0")
        except OSError as error:
            return not isinstance(error, failure)
        return True

    def _retried(self, request: Callable[[], T], name: str = "") -> T:
        retries = _Retries(self._responds)
        while True:
            with retries.attempt(name):
                return request()

    @contextlib.contextmanager
    def _learning_checksums(self) -> Iterator[None]:
        """Makes the refusal of an upload without checksums a transient error, and sends them from then on."""
        sent_checksums = self._sends_checksums
        try:
            with _translated():
                yield
        except OSError as error:
            if sent_checksums or not _NEEDS_CHECKSUM.search(str(error)):
                raise
            self._sends_checksums = True
            raise _TransientError(str(error)) from None

    def _client(self, timeout_s: float | None = None, retry_count: int = 0) -> S3Store:
        """Returns a client. Without `timeout_s`, a request lasts while its response makes progress."""
        if (key := (timeout_s, retry_count, self._sends_checksums)) not in self._clients:
            self._clients[key] = self._open(*key)
        return self._clients[key]

    def _open(self, timeout_s: float | None, retry_count: int, sends_checksums: bool) -> S3Store:
        from obstore.store import S3Store

        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
            if re.search(r"[\r\n]", os.environ.get(name, "")):
                raise OSError(f"{name} contains a line break")
        config: Any = {"region": self._region} if self._region else {}
        config["disable_bulk_delete"] = True  # not every store has DeleteObjects
        if sends_checksums:
            config["checksum_algorithm"] = "SHA256"
        options: Any = {"allow_http": (self._endpoint or "").startswith("http:")}
        if timeout_s is None:  # obstore cannot disable the overall timeout
            options |= {"timeout": timedelta(days=7), "read_timeout": timedelta(seconds=TIMEOUT_S)}
        else:
            options |= {"timeout": timedelta(seconds=timeout_s)}
        if self._endpoint:
            # Without credentials the client would ask a cloud's metadata service, which cannot be meant here.
            if not any(os.environ.get(name) for name in _CREDENTIALS):
                raise OSError(f"{self._endpoint_setting} needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
            config["endpoint"] = self._endpoint
        bucket, _, prefix = self.url.removeprefix(S3_SCHEME).partition("/")
        return S3Store(
            bucket,
            prefix=prefix.strip("/") or None,
            config=config,
            client_options=options,
            retry_config={
                "max_retries": retry_count,
                "retry_timeout": _SIGNATURE_LIFETIME,
                "backoff": {
                    "init_backoff": timedelta(seconds=BACKOFF_S_MIN),
                    "max_backoff": timedelta(seconds=BACKOFF_S_MAX),
                    "base": 2,
                },
            },
        )


class _Retries:
    """The failures of one transfer since its last progress."""

    def __init__(self, probe: Callable[[], bool]) -> None:
        self._probe, self._limit_s = probe, RETRY_S
        self._waited_s, self._has_timed_out = 0.0, False

    def note_progress(self) -> None:
        self._limit_s, self._waited_s, self._has_timed_out = TIMEOUT_S, 0.0, False

    @contextlib.contextmanager
    def attempt(self, name: str = "") -> Iterator[None]:
        """Suppresses a transient failure after a backoff, until it is time to give up. A timeout is retried
        once, and only if the bucket responds. `name` is as for `_translated`."""
        try:
            with _translated(name):
                yield
        except _TransientError as error:
            if isinstance(error, _TimedOutError):
                if self._has_timed_out or not self._probe():
                    raise
                self._has_timed_out = True
            if self._waited_s >= self._limit_s:
                raise
            backoff_s = min(BACKOFF_S_MIN + self._waited_s, BACKOFF_S_MAX)
            time.sleep(backoff_s)
            self._waited_s += backoff_s


class _Source:
    """The chunks of a multipart upload, and how far obstore has read them."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks, self.size_bytes = chunks, 0
        self.is_started = self.is_exhausted = False
        self.failure: Exception | None = None
        """What the chunks have raised. If obstore then cannot abort the upload, it reports only that."""

    async def read(self) -> AsyncIterator[bytes]:
        self.is_started = True
        try:
            for chunk in self._chunks:
                self.size_bytes += len(chunk)
                yield chunk
        except Exception as error:  # noqa: BLE001 - raised again by `put_in_parts`
            self.failure = error
            raise OSError("the upload's source has failed") from None
        self.is_exhausted = True


def _slow_timeout_s(size_bytes: int) -> float:
    """Returns the timeout of an upload on a slow link, in few steps, because each needs its own client."""
    return max(SLOW_TIMEOUT_S, 1 << ((size_bytes - 1) // _UPLOAD_BYTES_PER_S_MIN).bit_length())


@contextlib.contextmanager
def _translated(name: str = "") -> Iterator[None]:
    """Turns obstore's errors into OSError. Only with an object's `name` is that FileNotFoundError."""
    from obstore.exceptions import BaseError

    try:
        yield
    except (FileNotFoundError, ValueError, BaseError) as error:
        if name and isinstance(error, FileNotFoundError):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name) from None
        raise _class_of(str(error))(_message_of(error)) from None
    except BaseException as error:
        if type(error).__name__ != "PanicException":  # obstore does not export the class
            raise
        raise OSError(f"cannot build a request; check the store's settings: {error}") from None


def _class_of(text: str) -> type[OSError]:
    """Classifies an error by its text, because obstore has one class for most of them."""
    if "<Code>NoSuchBucket<" in text:
        return MissingBucketError
    if "status code: 416" in text:
        return _BeyondEndError
    if re.search(r"status code: (5..|408|409|429)|<Code>(RequestTimeout|InternalError|SlowDown)<", text):
        return _TransientError
    if "HTTP error" in text:
        return _TimedOutError if "kind: Timeout" in text else _TransientError
    return OSError


def _message_of(error: Exception) -> str:
    """Returns one line. Of an S3 error it keeps the code and message: other elements can hold credentials."""
    text = " ".join(str(error).partition("\n\nDebug source:")[0].split())
    if causes := re.findall("<(?:Code|Message)>(.*?)</", text):
        text = text.partition("<")[0] + ": ".join(causes)
    return text[:_ERROR_CHARACTERS_MAX]
