"""Extracts acknowledgements from the bytes that a node sends to its clients: HTTP/2 frames (RFC 9113, 4.1),
the gRPC messages in their DATA frames, and the put responses among those.
"""

from __future__ import annotations

from kvraft.v1 import kv_pb2

_FRAME_HEADER_BYTES = 9
_MESSAGE_HEADER_BYTES = 5
_DATA = 0
_PADDED = 0x8


class ResponseStream:
    """Decodes the server-to-client bytes of one connection."""

    def __init__(self) -> None:
        self._bytes = b""
        self._messages: dict[int, bytes] = {}

    def feed(self, data: bytes) -> list[kv_pb2.PutResponse]:
        """Returns the responses that these bytes complete."""
        responses = []
        self._bytes += data
        while len(self._bytes) >= _FRAME_HEADER_BYTES:
            length = int.from_bytes(self._bytes[:3], "big")
            kind, flags = self._bytes[3], self._bytes[4]
            stream = int.from_bytes(self._bytes[5:9], "big")
            end = _FRAME_HEADER_BYTES + length
            if len(self._bytes) < end:
                break
            payload, self._bytes = self._bytes[_FRAME_HEADER_BYTES:end], self._bytes[end:]
            if kind == _DATA:
                assert not flags & _PADDED, "gRPC does not pad"
                message = self._messages.pop(stream, b"") + payload
                if len(message) >= _MESSAGE_HEADER_BYTES + int.from_bytes(message[1:5], "big"):
                    response = kv_pb2.PutResponse.FromString(message[_MESSAGE_HEADER_BYTES:])
                    if response.HasField("header"):  # skips health check responses
                        responses.append(response)
                else:
                    self._messages[stream] = message
        return responses
