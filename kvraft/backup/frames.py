"""A backup as bytes. Numbers are big-endian.

    "kvraft backup 1\\n"    16 bytes
    sealed                  1 byte: 1 if it is encrypted
    salt                    16 bytes
    frames:  length         4 bytes
             data           zstd; if sealed, that in AES-256-GCM, with the frame's number as nonce
             chain          32 bytes: BLAKE2b over the chain before and the data; first, over what is above

A changed, missing or reordered frame breaks the chain, which can be verified without the key. The cipher's
key is derived from the given key and the salt (HKDF), so it is unique to the file.
"""

from __future__ import annotations

import hashlib
import io
import os
import struct
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import IO, TYPE_CHECKING, TypeVar

from kvraft.api import text_files
from kvraft.backup.errors import BackupError, WrongKeyError

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES_MIN = 32
FRAME_BYTES_MAX = 64 << 20
"""The limit on a decompressed frame. A row may have several MiB."""
_MAGIC = b"kvraft backup 1\n"
_HEAD = struct.Struct(">16sB16s")
_LENGTH = struct.Struct(">I")
_NONCE = struct.Struct(">4xQ")
_CHAIN_BYTES = 32
BYTES_MIN = _HEAD.size + _LENGTH.size + _CHAIN_BYTES
"""A shorter file is truncated."""
_LEVEL = 1
"""Higher ones take longer than the network."""

KeyT = TypeVar("KeyT", bound=bytes | None)
T = TypeVar("T")


def with_any_key(read: Callable[[KeyT], T], keys: Sequence[KeyT]) -> T:
    """Returns the result for the first key that fits. Raises BackupError."""
    for key in keys[:-1]:
        with suppress(WrongKeyError):
            return read(key)
    return read(keys[-1])


class _Sealed:
    """The cipher of one file."""

    def __init__(self, key: bytes, salt: bytes) -> None:
        if len(key) < KEY_BYTES_MIN:
            raise BackupError(f"the key has {len(key)} bytes; at least {KEY_BYTES_MIN} are required")
        self._key, self._salt = key, salt
        self._cipher = _cipher(key, salt)

    def seal(self, number: int, data: bytes) -> bytes:
        return self._cipher.encrypt(_NONCE.pack(number), data, None)

    def open(self, number: int, data: bytes) -> bytes:
        from cryptography.exceptions import InvalidTag

        with suppress(InvalidTag):
            return self._cipher.decrypt(_NONCE.pack(number), data, None)
        for key in _other_spellings(self._key) if number == 0 else ():
            self._cipher = _cipher(key, self._salt)
            with suppress(InvalidTag):
                return self._cipher.decrypt(_NONCE.pack(number), data, None)
        raise WrongKeyError("the backup was encrypted with another key")


def _cipher(key: bytes, salt: bytes) -> AESGCM:
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    return AESGCM(HKDF(algorithm=hashes.SHA256(), length=32, salt=salt, info=_MAGIC).derive(key))


def _other_spellings(key: bytes) -> list[bytes]:
    """Returns what a text key may have been before an editor or a copy changed its line endings, its final
    newline or its encoding. Encryption always uses the exact bytes, as every release does."""
    try:
        text = text_files.read_text("the key", text_files.KEYS_BYTES_MAX, io.BytesIO(key)).strip()
    except text_files.TextFileError:
        return []
    return [
        f"{mark}{text}{end}".replace("\n", newline).encode(encoding)
        for mark, encoding in (("", "utf-8"), ("\ufeff", "utf-8"), ("\ufeff", "utf-16-le"))
        for newline in ("\n", "\r\n")
        for end in ("\n", "")
    ]


class FrameWriter:
    """Makes the bytes of one file."""

    def __init__(self, key: bytes | None) -> None:
        """Raises BackupError if the key is too short."""
        salt = os.urandom(16)
        self._sealed = None if key is None else _Sealed(key, salt)
        self.head = _HEAD.pack(_MAGIC, key is not None, salt)
        """The file header."""
        self._chain = _chained(b"", self.head)
        self._count = 0

    def frame(self, data: bytes) -> bytes:
        """Returns the next frame."""
        packed = zstd.compress(data, level=_LEVEL)
        if self._sealed is not None:
            packed = self._sealed.seal(self._count, packed)
        self._count += 1
        self._chain = _chained(self._chain, packed)
        return _LENGTH.pack(len(packed)) + packed + self._chain


class FrameReader:
    """Reads a file from its beginning."""

    def __init__(self, file: IO[bytes], key: bytes | None) -> None:
        """Raises BackupError if it is no backup, or not one that the key is for."""
        self._file = file
        head = file.read(_HEAD.size)
        if head[: len(_MAGIC)] != _MAGIC[: len(head)] or not head:
            raise BackupError("the file is not a backup, or has an unsupported version")
        if len(head) < _HEAD.size:
            raise BackupError("the backup is truncated")
        _, is_sealed, salt = _HEAD.unpack(head)
        if is_sealed and key is None:
            raise WrongKeyError("the backup is encrypted: specify its key file with --encryption-key")
        if key is not None and not is_sealed:
            raise WrongKeyError(
                "the backup is not encrypted, so the key cannot authenticate it. Omit the key to use it "
                "anyway"
            )
        self._sealed = None if key is None else _Sealed(key, salt)
        self._chain = _chained(b"", head)

    def frames(self) -> Iterator[bytes]:
        """Yields the data of each frame. Raises BackupError where one is damaged."""
        for number, packed in enumerate(self.packed_frames()):
            yield self._unpack(number, packed)

    def packed_frames(self) -> Iterator[bytes]:
        """Like `frames`, but checks only the chain, so any key will do."""
        number = 0
        while length := self._length():
            packed, chain = self._exactly(length), self._exactly(_CHAIN_BYTES)
            self._chain = _chained(self._chain, packed)
            if chain != self._chain:
                raise BackupError(f"the backup is damaged: part {number} failed its integrity check")
            yield packed
            number += 1

    def ends(self) -> tuple[bytes, bytes]:
        """Returns the data of the first and last frames, skipping the others. The file must be seekable."""
        places: list[tuple[int, int]] = []
        while length := self._length():
            places.append((self._file.tell(), length))
            self._file.seek(length + _CHAIN_BYTES, os.SEEK_CUR)
        if not places:
            raise BackupError("the backup is truncated")
        return self._frame_at(0, *places[0]), self._frame_at(len(places) - 1, *places[-1])

    def _frame_at(self, number: int, position: int, length: int) -> bytes:
        self._file.seek(position)
        return self._unpack(number, self._exactly(length))

    def _length(self) -> int:
        """Returns the length of the next frame; 0: there is none."""
        head = self._file.read(_LENGTH.size)
        if not head:
            return 0
        if len(head) < _LENGTH.size:
            raise BackupError("the backup is truncated")
        length = int(_LENGTH.unpack(head)[0])
        if not 0 < length <= FRAME_BYTES_MAX:
            raise BackupError(f"the backup is damaged: invalid part length of {length:,} bytes")
        return length

    def _exactly(self, length: int) -> bytes:
        data = self._file.read(length)
        if len(data) < length:
            raise BackupError("the backup is truncated")
        return data

    def _unpack(self, number: int, packed: bytes) -> bytes:
        if self._sealed is not None:
            packed = self._sealed.open(number, packed)
        try:
            return zstd.ZstdDecompressor().decompress(packed, max_length=FRAME_BYTES_MAX)
        except zstd.ZstdError as error:
            if "Allocation error" in str(error):
                raise MemoryError from error
            raise BackupError(f"the backup is damaged: part {number} cannot be decompressed") from None


def _chained(chain: bytes, data: bytes) -> bytes:
    hasher = hashlib.blake2b(chain, digest_size=_CHAIN_BYTES)
    hasher.update(data)
    return hasher.digest()
