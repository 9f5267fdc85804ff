"""The interface of the libnghttp2 binding. A header block is `name NUL value NUL` for each field."""

from collections.abc import Iterable, Sequence
from typing import Protocol, final

LIBRARY_VERSION: str

class ProtocolError(Exception):
    """The session cannot continue."""

class _Owner(Protocol):
    def on_change(self) -> None: ...

@final
class Fields:
    """Header fields to send, prepared once."""

    def __init__(self, pairs: Iterable[tuple[bytes, bytes]]) -> None: ...

@final
class Stream:
    """One call. Methods that send do nothing once it is finished."""

    owner: _Owner | None
    """Set by the application. Closure is reported only for a stream with an owner."""
    reports_drain: bool
    """Set by the owner, to be told once when all output has been sent."""
    id: int
    headers: bytes | None
    """The first header block, without a valid `grpc-timeout`."""
    trailers: bytes | None
    """Only those of a response are kept."""
    deadline_s: float
    """From `grpc-timeout`, on the clock given to `Session.receive`; infinite without one."""
    error_code: int
    """The HTTP/2 error code with which it was closed."""
    is_ended: bool
    """Whether the peer has sent everything."""
    is_finished: bool
    """Whether this side accepts nothing more to send."""
    is_closed: bool
    is_oversized: bool
    """Whether a header block exceeded the limit and was truncated."""
    received_bytes: int
    """Buffered and not yet taken."""
    sample_bytes: int
    """Received since the application last set it to 0."""
    sample_start_s: float
    """When the first of `sample_bytes` arrived."""
    unsent_bytes: int
    window_bytes: int
    """How much the peer may still send; -1 if the stream is not open."""
    next_size: int
    """The announced size of the next message including its prefix; 0 until the prefix has arrived."""
    next_flag: int
    """The compression flag of the next message."""

    def take_message(self) -> bytes | None:
        """Removes the next message, if it is complete."""

    def only_message(self, size_max: int) -> bytes | None:
        """Returns the body if it is complete and is one small, uncompressed message. Does not remove it."""

    def open_window(self, size: int) -> None:
        """Lets the peer send `size` more bytes."""

    def send_headers(self, fields: Fields) -> None: ...
    def send_message(self, message: bytes, is_compressed: bool = False) -> None: ...
    def finish(self, trailers: Fields | None = None) -> None:
        """Ends this side after the queued messages. A server must pass trailers."""

    def respond(self, headers: Fields, message: bytes, trailers: Fields) -> bool:
        """Queues a whole unary response. Returns False if the stream was finished already."""

    def reset(self, error_code: int) -> None: ...

@final
class Session:
    """One HTTP/2 connection. Any method may raise ProtocolError, after which it must be closed."""

    held_bytes: int
    """The memory of the open streams, including their headers and buffered messages in both directions."""
    stream_count: int
    opened_streams: int
    completed_streams: int
    """Responses that a server has sent to the end."""
    useful_frames: int
    """HEADERS and non-empty DATA frames, in both directions."""
    control_frames: int
    """Received frames that carry nothing of a call, except resets."""
    resets: int
    """Streams that the peer reset, or that were reset for its protocol errors."""
    ignored_bytes: int
    """Received in frames that the library discarded."""
    ping_acks: int
    queued_frames: int
    """Frames other than DATA that wait to be sent."""
    deadline_s: float
    """No later than the earliest deadline of a stream."""
    settings_ack_s: float
    """When the peer acknowledged the initial settings; 0 until then."""
    has_settings: bool
    has_goaway: bool
    has_output: bool
    has_only_ping_ack: bool
    """Whether the output is the acknowledgement of one ping, and no stream waits for its window."""
    is_over: bool
    """Whether nothing more will be sent or received."""

    def __init__(
        self,
        *,
        is_server: bool,
        streams_max: int,
        window_bytes: int,
        connection_window_bytes: int,
        metadata_bytes_max: int,
        continuations_max: int,
    ) -> None: ...
    def receive(self, data: bytes, now_s: float) -> None: ...
    def take_output(self, size_max: int) -> bytes:
        """Returns bytes to write. The last frame may exceed `size_max`."""

    def take_changed(self) -> Sequence[Stream]:
        """Returns each stream that has received something, closed, or drained as requested."""

    def take_expired(self, now_s: float) -> Sequence[Stream]:
        """Returns each stream whose deadline has passed, once."""

    def request(self, headers: Fields) -> Stream: ...
    def ping(self) -> None: ...
    def announce_shutdown(self) -> None:
        """Sends a GOAWAY that still accepts the streams in transit."""

    def go_away(self, error_code: int, reason: bytes) -> None:
        """Sends a GOAWAY that refuses all further streams."""

    def close(self) -> None:
        """Closes every stream and frees the library's state."""

def send_now(socket: int, data: bytes) -> int:
    """Returns how many bytes the socket has taken, and 0 after any error. Unlike `os.write`, it keeps the
    GIL, which a busy thread would otherwise hold for milliseconds."""
