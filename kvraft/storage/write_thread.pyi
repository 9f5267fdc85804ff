class WriteThread:
    """Makes one `pwrite` call at a time. Only the thread that created it may call its methods."""

    @property
    def descriptor(self) -> int:
        """Becomes readable when a write has ended."""

    @property
    def elapsed_s(self) -> float:
        """The duration of the last write, or the age of the unfinished one."""

    def __init__(self, name: str) -> None:
        """Starts the thread. Raises OSError."""

    def start(self, file: int, data: memoryview, offset: int) -> None:
        """Begins a write. `data` must not change, and `file` must stay open, until its end."""

    def take_result(self) -> int:
        """Returns the number of bytes written, once `descriptor` is readable. Raises the write's OSError."""

    def stop(self) -> None:
        """Waits for the write in flight, discards its result, and ends the thread. Idempotent."""
