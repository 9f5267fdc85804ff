# cython: language_level=3, auto_pickle=False
"""A binding of libnghttp2 without I/O, with gRPC's message prefix. `nghttp2.pyi` documents the interface.

The library's callbacks only record what happened, so no application code runs inside the library.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.exc cimport PyErr_Occurred
from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc
from libc.math cimport INFINITY
from libc.stdint cimport int32_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, memmove

cdef extern from *:
    """
    /* The part of the ABI of libnghttp2.so.14 that is used here, so that building needs no headers. */
    typedef struct { uint8_t *name, *value; size_t namelen, valuelen; uint8_t flags; } nv_t;
    typedef struct { size_t length; int32_t stream_id; uint8_t type, flags, reserved; } frame_t;
    typedef struct { frame_t header; uint32_t error_code; } reset_frame_t;
    typedef struct { void *source, *read; } provider_t;
    typedef struct { int32_t id; uint32_t value; } setting_t;
    typedef struct { int age, number; const char *text, *protocol; } version_t;
    version_t *nghttp2_version(int);
    const char *nghttp2_strerror(int);
    int nghttp2_option_new(void **);
    void nghttp2_option_del(void *);
    void nghttp2_option_set_no_auto_window_update(void *, int);
    void nghttp2_option_set_no_closed_streams(void *, int);
    void nghttp2_option_set_no_http_messaging(void *, int);
    int nghttp2_session_callbacks_new(void **);
    void nghttp2_session_callbacks_set_on_begin_frame_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_begin_headers_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_header_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_data_chunk_recv_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_frame_recv_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_frame_send_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_frame_not_send_callback(void *, void *);
    void nghttp2_session_callbacks_set_on_stream_close_callback(void *, void *);
    int nghttp2_session_client_new2(void **, void *, void *, void *);
    int nghttp2_session_server_new2(void **, void *, void *, void *);
    void nghttp2_session_del(void *);
    ssize_t nghttp2_session_mem_recv(void *, const uint8_t *, size_t);
    ssize_t nghttp2_session_mem_send(void *, const uint8_t **);
    int nghttp2_session_want_read(void *);
    int nghttp2_session_want_write(void *);
    int nghttp2_session_consume_connection(void *, size_t);
    int nghttp2_session_resume_data(void *, int32_t);
    int nghttp2_session_set_local_window_size(void *, uint8_t, int32_t, int32_t);
    int32_t nghttp2_session_get_stream_local_window_size(void *, int32_t);
    int32_t nghttp2_session_get_last_proc_stream_id(void *);
    size_t nghttp2_session_get_outbound_queue_size(void *);
    int32_t nghttp2_submit_request(void *, void *, nv_t *, size_t, provider_t *, void *);
    int32_t nghttp2_submit_headers(void *, uint8_t, int32_t, void *, nv_t *, size_t, void *);
    int nghttp2_submit_data(void *, uint8_t, int32_t, provider_t *);
    int nghttp2_submit_rst_stream(void *, uint8_t, int32_t, uint32_t);
    int nghttp2_submit_window_update(void *, uint8_t, int32_t, int32_t);
    int nghttp2_submit_settings(void *, uint8_t, setting_t *, size_t);
    int nghttp2_submit_ping(void *, uint8_t, const uint8_t *);
    int nghttp2_submit_goaway(void *, uint8_t, int32_t, uint32_t, const uint8_t *, size_t);
    int nghttp2_submit_shutdown_notice(void *);

    /* Only some versions have these limits. The transport enforces its own, so they are lifted. */
    __attribute__((weak)) void nghttp2_option_set_stream_reset_rate_limit(void *, uint64_t, uint64_t);
    __attribute__((weak)) void nghttp2_option_set_glitch_rate_limit(void *, uint64_t, uint64_t);
    __attribute__((weak)) void nghttp2_option_set_max_continuations(void *, size_t);
    static void lift_limits(void *option, size_t continuations) {
        if (nghttp2_option_set_stream_reset_rate_limit)
            nghttp2_option_set_stream_reset_rate_limit(option, 1 << 30, 1 << 30);
        if (nghttp2_option_set_glitch_rate_limit)
            nghttp2_option_set_glitch_rate_limit(option, 1 << 30, 1 << 30);
        if (nghttp2_option_set_max_continuations)
            nghttp2_option_set_max_continuations(option, continuations + 1);
    }
    """
    ctypedef struct nv_t:
        uint8_t *name
        uint8_t *value
        size_t namelen, valuelen
        uint8_t flags
    ctypedef struct frame_t:
        size_t length
        int32_t stream_id
        uint8_t type, flags
    ctypedef struct reset_frame_t:
        uint32_t error_code
    ctypedef struct provider_t:
        void *source
        void *read
    ctypedef struct setting_t:
        int32_t id
        uint32_t value
    ctypedef struct version_t:
        const char *text
    version_t *nghttp2_version(int)
    const char *nghttp2_strerror(int)
    int nghttp2_option_new(void **)
    void nghttp2_option_del(void *)
    void nghttp2_option_set_no_auto_window_update(void *, int)
    void nghttp2_option_set_no_closed_streams(void *, int)
    void nghttp2_option_set_no_http_messaging(void *, int)
    int nghttp2_session_callbacks_new(void **)
    void nghttp2_session_callbacks_set_on_begin_frame_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_begin_headers_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_header_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_data_chunk_recv_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_frame_recv_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_frame_send_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_frame_not_send_callback(void *, void *)
    void nghttp2_session_callbacks_set_on_stream_close_callback(void *, void *)
    int nghttp2_session_client_new2(void **, void *, void *, void *)
    int nghttp2_session_server_new2(void **, void *, void *, void *)
    void nghttp2_session_del(void *)
    Py_ssize_t nghttp2_session_mem_recv(void *, const uint8_t *, size_t)
    Py_ssize_t nghttp2_session_mem_send(void *, const uint8_t **)
    int nghttp2_session_want_read(void *)
    int nghttp2_session_want_write(void *)
    int nghttp2_session_consume_connection(void *, size_t)
    int nghttp2_session_resume_data(void *, int32_t)
    int nghttp2_session_set_local_window_size(void *, uint8_t, int32_t, int32_t)
    int32_t nghttp2_session_get_stream_local_window_size(void *, int32_t)
    int32_t nghttp2_session_get_last_proc_stream_id(void *)
    size_t nghttp2_session_get_outbound_queue_size(void *)
    int32_t nghttp2_submit_request(void *, void *, nv_t *, size_t, provider_t *, void *)
    int32_t nghttp2_submit_headers(void *, uint8_t, int32_t, void *, nv_t *, size_t, void *)
    int nghttp2_submit_data(void *, uint8_t, int32_t, provider_t *)
    int nghttp2_submit_rst_stream(void *, uint8_t, int32_t, uint32_t)
    int nghttp2_submit_window_update(void *, uint8_t, int32_t, int32_t)
    int nghttp2_submit_settings(void *, uint8_t, setting_t *, size_t)
    int nghttp2_submit_ping(void *, uint8_t, const uint8_t *)
    int nghttp2_submit_goaway(void *, uint8_t, int32_t, uint32_t, const uint8_t *, size_t)
    int nghttp2_submit_shutdown_notice(void *)
    void lift_limits(void *, size_t)

cdef enum:
    # Frame types, flags and error codes of RFC 9113.
    DATA = 0, HEADERS = 1, RST_STREAM = 3, SETTINGS = 4, PING = 6, GOAWAY = 7, CONTINUATION = 9
    END_STREAM = 1, ACK = 1, PADDED = 8
    NO_ERROR = 0, PROTOCOL_ERROR = 1, INTERNAL_ERROR = 2, CANCEL = 8
    # Constants of the library.
    DATA_EOF = 1, DATA_NO_END_STREAM = 2
    DEFERRED = -508, STREAM_FAILURE = -521, FATAL = -900, CALLBACK_FAILURE = -902
    # Sizes in bytes.
    FRAME_HEADER = 9, PREFIX = 5, FIELD_OVERHEAD = 32, STREAM_OVERHEAD = 1024, BUFFER_MIN = 256

LIBRARY_VERSION = nghttp2_version(0).text.decode()


class ProtocolError(Exception):
    pass


cdef Py_ssize_t check(Py_ssize_t result) except? -1:
    """Raises for a fatal result. Other failures concern a stream that is closing, and are returned."""
    if PyErr_Occurred() != NULL:  # set by a callback
        return -1
    if result <= FATAL:
        raise ProtocolError(nghttp2_strerror(<int>result).decode())
    return result


# --- byte queues --------------------------------------------------------------------------------

cdef struct Buffer:
    uint8_t *data
    size_t start, size, capacity


cdef int append(Buffer *buffer, const void *data, size_t size) except -1:
    cdef size_t needed = buffer.size + size
    cdef uint8_t *grown
    if size == 0:
        return 0
    if buffer.start + needed > buffer.capacity:
        if buffer.start:
            memmove(buffer.data, buffer.data + buffer.start, buffer.size)
            buffer.start = 0
        needed = max(needed + buffer.size // 2, <size_t>BUFFER_MIN)  # the slack amortizes the move
        if needed > buffer.capacity:
            grown = <uint8_t *>PyMem_Realloc(buffer.data, needed)
            if grown == NULL:
                raise MemoryError
            buffer.data, buffer.capacity = grown, needed
    memcpy(buffer.data + buffer.start + buffer.size, data, size)
    buffer.size += size
    return 0


cdef void drop(Buffer *buffer, size_t size) noexcept:
    buffer.start += size
    buffer.size -= size
    if buffer.size == 0:
        PyMem_Free(buffer.data)
        buffer.data = NULL
        buffer.start = buffer.capacity = 0


cdef bytes peek(Buffer *buffer, size_t offset, size_t size):
    return PyBytes_FromStringAndSize(<char *>buffer.data + buffer.start + offset, size) if size else b""


@cython.final
@cython.no_gc
cdef class Fields:
    cdef nv_t *array
    cdef size_t count
    cdef list pairs  # keeps the bytes alive

    def __cinit__(self, pairs):
        cdef bytes name, value
        self.pairs = [(name, value) for name, value in pairs]
        self.array = <nv_t *>PyMem_Malloc(len(self.pairs) * sizeof(nv_t))
        if self.array == NULL:
            raise MemoryError
        for name, value in self.pairs:
            self.array[self.count] = nv_t(<uint8_t *>name, <uint8_t *>value, len(name), len(value), 0)
            self.count += 1

    def __dealloc__(self):
        PyMem_Free(self.array)


# --- streams ------------------------------------------------------------------------------------

@cython.final
cdef class Stream:
    cdef public object owner
    cdef public bint reports_drain
    cdef readonly int32_t id
    cdef readonly bytes headers, trailers
    cdef readonly double deadline_s, sample_start_s
    cdef public uint64_t sample_bytes
    cdef readonly uint32_t error_code
    cdef readonly bint is_ended, is_finished, is_closed, is_oversized
    cdef Session session
    cdef Buffer inbound, outbound
    cdef Fields final_fields
    cdef size_t overhead
    cdef bint is_changed, is_sending

    def __cinit__(self):
        self.deadline_s = INFINITY
        self.is_closed = self.is_finished = True  # until a session adopts it

    def __dealloc__(self):
        PyMem_Free(self.inbound.data)
        PyMem_Free(self.outbound.data)

    @property
    def received_bytes(self):
        return self.inbound.size

    @property
    def unsent_bytes(self):
        return self.outbound.size

    @property
    def window_bytes(self):
        return -1 if self.is_closed else nghttp2_session_get_stream_local_window_size(self.session.handle, self.id)

    @property
    def next_size(self):
        return self.announced_size()

    @property
    def next_flag(self):
        return self.inbound.data[self.inbound.start] if self.inbound.size else 0

    cdef uint64_t announced_size(self) noexcept:
        if self.inbound.size < PREFIX:
            return 0
        cdef uint8_t *at = self.inbound.data + self.inbound.start
        return PREFIX + (<uint64_t>at[1] << 24 | <uint64_t>at[2] << 16 | <uint64_t>at[3] << 8 | at[4])

    def take_message(self):
        cdef uint64_t size = self.announced_size()
        if size == 0 or size > self.inbound.size:
            return None
        message = peek(&self.inbound, PREFIX, size - PREFIX)
        self.release(&self.inbound, size)
        return message

    def only_message(self, size_t size_max):
        cdef uint64_t size = self.announced_size()
        if not self.is_ended or size == 0 or size != self.inbound.size or size > size_max:
            return None
        return None if self.inbound.data[self.inbound.start] else peek(&self.inbound, PREFIX, size - PREFIX)

    def open_window(self, int32_t size):
        if not self.is_closed and size > 0:
            check(nghttp2_submit_window_update(self.session.handle, 0, self.id, size))

    cpdef send_headers(self, Fields fields):
        if not self.is_finished:
            self.submit(fields, 0)

    cpdef send_message(self, bytes message, bint is_compressed=False):
        if self.is_finished:
            return
        cdef size_t size = len(message)
        cdef uint8_t[PREFIX] prefix = [is_compressed, <uint8_t>(size >> 24), <uint8_t>(size >> 16), <uint8_t>(size >> 8), <uint8_t>size]
        self.hold(&self.outbound, prefix, PREFIX)
        self.hold(&self.outbound, <char *>message, size)
        self.resume()

    cpdef finish(self, Fields trailers=None):
        if self.is_finished:
            return
        if not self.session.is_server:
            self.is_finished = True
            self.resume()
            return
        if trailers is None:
            raise ValueError("a response ends with trailers")
        self.is_finished, self.final_fields = True, trailers
        self.release(&self.inbound, self.inbound.size)
        if not self.is_sending:
            self.submit(trailers, END_STREAM)

    def respond(self, Fields headers, bytes message, Fields trailers):
        if self.is_finished:
            return False
        self.send_headers(headers)
        self.send_message(message)
        self.finish(trailers)
        return True

    def reset(self, uint32_t error_code):
        self.is_finished = True
        if not self.is_closed:
            check(nghttp2_submit_rst_stream(self.session.handle, 0, self.id, error_code))

    cdef int submit(self, Fields fields, uint8_t flags) except -1:
        if fields is None:
            raise TypeError("header fields are required")
        check(nghttp2_submit_headers(self.session.handle, flags, self.id, NULL, fields.array, fields.count, NULL))
        return 0

    cdef int resume(self) except -1:
        """A server submits DATA only while it has some, so that an empty window cannot delay its trailers."""
        if not self.is_sending:
            self.is_sending = True
            if self.session.is_server:
                check(nghttp2_submit_data(self.session.handle, 0, self.id, &provider))
            else:
                check(nghttp2_session_resume_data(self.session.handle, self.id))
        return 0

    cdef int hold(self, Buffer *buffer, const void *data, size_t size) except -1:
        append(buffer, data, size)
        self.session.held_bytes += size
        return 0

    cdef void release(self, Buffer *buffer, size_t size) noexcept:
        drop(buffer, size)
        if not self.is_closed:
            self.session.held_bytes -= size

    cdef int touch(self) except -1:
        if not self.is_changed:
            self.session.changed.append(self)
            self.is_changed = True
        return 0

    cdef int close(self, uint32_t error_code) except -1:
        """Messages that were received stay readable."""
        self.release(&self.outbound, self.outbound.size)
        self.session.held_bytes -= self.inbound.size + self.overhead
        self.is_closed = self.is_finished = True
        self.error_code = error_code
        if self.owner is not None:
            self.touch()
        return 0


# --- sessions -----------------------------------------------------------------------------------

@cython.final
cdef class Session:
    cdef readonly size_t held_bytes
    cdef readonly uint64_t opened_streams, completed_streams, useful_frames, control_frames, resets, ping_acks
    cdef readonly double deadline_s, settings_ack_s
    cdef readonly bint has_settings, has_goaway
    cdef void *handle
    cdef bint is_server
    cdef dict streams
    cdef list changed
    cdef Buffer block
    cdef size_t block_cost, metadata_bytes_max, continuations, continuations_max
    cdef uint64_t received_bytes, framed_bytes, unanswered_pings
    cdef double now_s, timeout_s

    def __cinit__(
        self,
        *,
        bint is_server,
        uint32_t streams_max,
        uint32_t window_bytes,
        int32_t connection_window_bytes,
        uint32_t metadata_bytes_max,
        size_t continuations_max,
    ):
        cdef void *option
        cdef setting_t[3] settings
        self.is_server, self.streams, self.changed, self.deadline_s = is_server, {}, [], INFINITY
        self.metadata_bytes_max, self.continuations_max = metadata_bytes_max, continuations_max
        check(nghttp2_option_new(&option))
        nghttp2_option_set_no_auto_window_update(option, 1)
        nghttp2_option_set_no_closed_streams(option, 1)
        nghttp2_option_set_no_http_messaging(option, 1)  # gRPC clients differ in `:authority`
        lift_limits(option, continuations_max)
        if is_server:
            result = nghttp2_session_server_new2(&self.handle, callbacks, <void *>self, option)
        else:
            result = nghttp2_session_client_new2(&self.handle, callbacks, <void *>self, option)
        nghttp2_option_del(option)
        check(result)
        settings[0] = setting_t(3, streams_max) if is_server else setting_t(2, 0)  # 2: no server push
        settings[1] = setting_t(4, window_bytes)
        settings[2] = setting_t(6, metadata_bytes_max)
        check(nghttp2_submit_settings(self.handle, 0, settings, 3))
        check(nghttp2_session_set_local_window_size(self.handle, 0, 0, connection_window_bytes))

    def __dealloc__(self):
        if self.handle != NULL:
            nghttp2_session_del(self.handle)
        PyMem_Free(self.block.data)

    @property
    def stream_count(self):
        return len(self.streams)

    @property
    def ignored_bytes(self):
        return self.received_bytes - min(self.framed_bytes, self.received_bytes)

    @property
    def queued_frames(self):
        return 0 if self.handle == NULL else nghttp2_session_get_outbound_queue_size(self.handle)

    @property
    def has_output(self):
        return self.handle != NULL and nghttp2_session_want_write(self.handle) != 0

    @property
    def has_only_ping_ack(self):
        cdef Stream stream
        if self.unanswered_pings != 1 or nghttp2_session_get_outbound_queue_size(self.live()) != 1:
            return False
        for stream in self.streams.values():
            if stream.is_sending:
                return False
        return True

    @property
    def is_over(self):
        return self.handle == NULL or not (nghttp2_session_want_read(self.handle) or nghttp2_session_want_write(self.handle))

    cdef void *live(self) except NULL:
        if self.handle == NULL:
            raise ProtocolError("the session is closed")
        return self.handle

    def receive(self, bytes data not None, double now_s):
        self.now_s = now_s
        self.received_bytes += len(data)
        cdef Py_ssize_t result = check(nghttp2_session_mem_recv(self.live(), <const uint8_t *>data, len(data)))
        if result < 0:
            raise ProtocolError(nghttp2_strerror(<int>result).decode())

    def take_output(self, size_t size_max):
        cdef Buffer output = Buffer(NULL, 0, 0, 0)
        cdef const uint8_t *data
        cdef Py_ssize_t size
        self.unanswered_pings = 0
        try:
            while self.handle != NULL and output.size < size_max:
                size = check(nghttp2_session_mem_send(self.handle, &data))
                if size <= 0:
                    break
                append(&output, data, size)
            return peek(&output, 0, output.size)
        finally:
            PyMem_Free(output.data)

    def take_changed(self):
        cdef Stream stream
        if not self.changed:
            return ()
        changed, self.changed = self.changed, []
        for stream in changed:
            stream.is_changed = False
        return changed

    def take_expired(self, double now_s):
        cdef Stream stream
        expired = []
        self.deadline_s = INFINITY
        for stream in self.streams.values():
            if stream.deadline_s <= now_s:
                stream.deadline_s = INFINITY
                expired.append(stream)
            self.deadline_s = min(self.deadline_s, stream.deadline_s)
        return expired

    def request(self, Fields headers not None):
        cdef int32_t stream_id = nghttp2_submit_request(self.live(), NULL, headers.array, headers.count, &provider, NULL)
        if stream_id < 0:
            raise ProtocolError(nghttp2_strerror(stream_id).decode())
        stream = self.adopt(stream_id)
        stream.is_sending = True
        return stream

    def ping(self):
        check(nghttp2_submit_ping(self.live(), 0, NULL))

    def announce_shutdown(self):
        check(nghttp2_submit_shutdown_notice(self.live()))

    def go_away(self, uint32_t error_code, bytes reason not None):
        cdef int32_t last = nghttp2_session_get_last_proc_stream_id(self.live())
        check(nghttp2_submit_goaway(self.handle, 0, last, error_code, <const uint8_t *>reason, len(reason)))

    def close(self):
        cdef Stream stream
        for stream in self.streams.values():
            stream.close(CANCEL)
        self.streams.clear()
        if self.handle != NULL:
            nghttp2_session_del(self.handle)
            self.handle = NULL

    cdef Stream adopt(self, int32_t stream_id):
        cdef Stream stream = Stream.__new__(Stream)
        stream.id, stream.session = stream_id, self
        self.streams[stream_id] = stream
        stream.is_closed = stream.is_finished = False
        stream.overhead = STREAM_OVERHEAD
        self.held_bytes += STREAM_OVERHEAD
        self.opened_streams += 1
        return stream


# --- callbacks ----------------------------------------------------------------------------------
# One that raises returns CALLBACK_FAILURE to the library, and `check` passes the exception on.

cdef int on_begin_frame(void *handle, const frame_t *frame, Session session) except -902:
    session.framed_bytes += FRAME_HEADER + frame.length
    if frame.type == CONTINUATION:
        session.continuations += 1
        if session.continuations > session.continuations_max:
            raise ProtocolError("too many CONTINUATION frames")
    elif frame.type == HEADERS:
        session.continuations = 0
        session.control_frames += 1  # until `on_begin_headers` shows that the library does not discard it
    elif frame.type == RST_STREAM:
        session.resets += 1
    elif frame.type != DATA or frame.flags & PADDED or not (frame.length or frame.flags & END_STREAM):
        session.control_frames += 1
    return 0


cdef int on_begin_headers(void *handle, const frame_t *frame, Session session) except -902:
    if frame.type != HEADERS:
        raise ProtocolError("server push is not supported")
    session.control_frames -= 1
    session.useful_frames += 1
    drop(&session.block, session.block.size)
    session.block_cost, session.timeout_s = 0, INFINITY
    if session.is_server and frame.stream_id not in session.streams:
        session.adopt(frame.stream_id)
    return 0


cdef double parse_timeout(const uint8_t *text, size_t size) noexcept:
    """Returns the seconds of a `grpc-timeout`, or -1 if it is malformed."""
    cdef double[6] seconds = [3600, 60, 1, 1e-3, 1e-6, 1e-9]
    cdef const char *units = b"HMSmun"
    cdef double number = 0
    cdef size_t at
    if not 2 <= size <= 20:
        return -1
    for at in range(size - 1):
        if not c"0" <= text[at] <= c"9":
            return -1
        number = number * 10 + (text[at] - c"0")
    cdef const char *unit = <const char *>memchr(units, text[size - 1], 6)
    return -1 if unit == NULL else number * seconds[unit - units]


cdef int on_header(
    void *handle,
    const frame_t *frame,
    const uint8_t *name,
    size_t name_size,
    const uint8_t *value,
    size_t value_size,
    uint8_t flags,
    Session session,
) except -902:
    cdef uint8_t end = 0
    cdef double timeout_s
    session.block_cost += name_size + value_size + FIELD_OVERHEAD
    if session.block_cost > session.metadata_bytes_max:
        return 0
    if memchr(name, 0, name_size) != NULL or memchr(value, 0, value_size) != NULL:
        check(nghttp2_submit_rst_stream(handle, 0, frame.stream_id, PROTOCOL_ERROR))
        return STREAM_FAILURE
    if name_size == 12 and memcmp(name, b"grpc-timeout", 12) == 0:
        timeout_s = parse_timeout(value, value_size)
        if timeout_s >= 0:
            session.timeout_s = timeout_s
            return 0
    append(&session.block, name, name_size)
    append(&session.block, &end, 1)
    append(&session.block, value, value_size)
    append(&session.block, &end, 1)
    return 0


cdef int on_data(
    void *handle, uint8_t flags, int32_t stream_id, const uint8_t *data, size_t size, Session session
) except -902:
    cdef Stream stream = session.streams.get(stream_id)
    session.useful_frames += 1
    check(nghttp2_session_consume_connection(handle, size))  # stream windows provide the backpressure
    if stream is not None and stream.headers is not None and not (session.is_server and stream.is_finished):
        stream.hold(&stream.inbound, data, size)
        if stream.sample_bytes == 0:
            stream.sample_start_s = session.now_s
        stream.sample_bytes += size
        stream.touch()
    return 0


cdef int on_frame(void *handle, const frame_t *frame, Session session) except -902:
    cdef Stream stream
    if frame.type == PING:
        session.ping_acks += frame.flags & ACK
        session.unanswered_pings += not frame.flags & ACK
    elif frame.type == SETTINGS:
        session.has_settings = True
        if frame.flags & ACK:  # the library refuses a second one
            session.settings_ack_s = session.now_s
    elif frame.type == GOAWAY:
        session.has_goaway = True
    elif frame.type == HEADERS or (frame.type == DATA and frame.flags & END_STREAM):
        stream = session.streams.get(frame.stream_id)
        if stream is None:
            return 0
        if frame.type == HEADERS:
            end_headers(session, stream, frame.flags & END_STREAM)
        stream.is_ended = frame.flags & END_STREAM
        if stream.headers is not None:
            stream.touch()
    return 0


cdef int end_headers(Session session, Stream stream, bint is_last) except -1:
    block = peek(&session.block, 0, session.block.size)
    drop(&session.block, session.block.size)
    stream.is_oversized |= session.block_cost > session.metadata_bytes_max
    if stream.headers is not None:
        if not is_last:  # RFC 9113, 8.1
            stream.reset(PROTOCOL_ERROR)
        elif not session.is_server:
            stream.trailers = block
        return 0
    stream.headers = block
    cdef size_t cost = 2 * min(session.block_cost, session.metadata_bytes_max)  # the block and its parsed form
    stream.overhead += cost
    session.held_bytes += cost
    if session.is_server:
        stream.deadline_s = session.now_s + session.timeout_s
        session.deadline_s = min(session.deadline_s, stream.deadline_s)
    return 0


cdef Py_ssize_t on_read(
    void *handle, int32_t stream_id, uint8_t *into, size_t size, uint32_t *flags, void *source, Session session
) except -902:
    cdef Stream stream = session.streams.get(stream_id)
    if stream is None:
        return STREAM_FAILURE
    size = min(size, stream.outbound.size)
    if size:
        memcpy(into, stream.outbound.data + stream.outbound.start, size)
        stream.release(&stream.outbound, size)
        if stream.outbound.size:
            return size
        if stream.reports_drain:
            stream.reports_drain = False
            stream.touch()
    if session.is_server:
        flags[0] |= DATA_EOF | DATA_NO_END_STREAM
        stream.is_sending = False
        if stream.final_fields is not None:
            stream.submit(stream.final_fields, END_STREAM)
    elif stream.is_finished:
        flags[0] |= DATA_EOF
    elif size == 0:
        stream.is_sending = False
        return DEFERRED
    return size


cdef int on_sent(void *handle, const frame_t *frame, Session session) except -902:
    cdef Stream stream
    if frame.type == RST_STREAM:
        # The library resets a stream on which the peer breaks the protocol.
        session.resets += (<const reset_frame_t *>frame).error_code not in (NO_ERROR, CANCEL)
    elif frame.type == DATA or frame.type == HEADERS:
        session.useful_frames += 1
        if session.is_server and frame.flags & END_STREAM:
            session.completed_streams += 1
            stream = session.streams.get(frame.stream_id)
            if stream is not None and not stream.is_ended:  # RFC 9113, 8.1: the rest of the request is not needed
                check(nghttp2_submit_rst_stream(handle, 0, frame.stream_id, NO_ERROR))
    return 0


cdef int on_not_sent(void *handle, const frame_t *frame, int error, Session session) except -902:
    if session.is_server and frame.type == HEADERS and frame.stream_id in session.streams:
        check(nghttp2_submit_rst_stream(handle, 0, frame.stream_id, INTERNAL_ERROR))
    return 0


cdef int on_close(void *handle, int32_t stream_id, uint32_t error_code, Session session) except -902:
    cdef Stream stream = session.streams.pop(stream_id, None)
    return 0 if stream is None else stream.close(error_code)


cdef provider_t provider = provider_t(NULL, <void *>on_read)
cdef void *callbacks
check(nghttp2_session_callbacks_new(&callbacks))
nghttp2_session_callbacks_set_on_begin_frame_callback(callbacks, <void *>on_begin_frame)
nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, <void *>on_begin_headers)
nghttp2_session_callbacks_set_on_header_callback(callbacks, <void *>on_header)
nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, <void *>on_data)
nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, <void *>on_frame)
nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, <void *>on_sent)
nghttp2_session_callbacks_set_on_frame_not_send_callback(callbacks, <void *>on_not_sent)
nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, <void *>on_close)


cdef extern from "<sys/socket.h>":
    enum: MSG_DONTWAIT, MSG_NOSIGNAL
    Py_ssize_t send(int, const void *, size_t, int)


def send_now(int socket, bytes data not None):
    return max(0, send(socket, <const char *>data, len(data), MSG_DONTWAIT | MSG_NOSIGNAL))
