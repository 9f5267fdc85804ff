# cython: language_level=3, auto_pickle=False
"""A thread that makes one `pwrite` call at a time, and never takes the GIL.

A Python thread must take the GIL before and after each write, which stops the event loop twice and delays the
write while the loop is busy. This one is woken by a semaphore, and reports through an eventfd.
"""

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.errno cimport EINTR, errno
from libc.stdint cimport uint64_t
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec
from posix.types cimport off_t
from posix.unistd cimport close, pwrite

import os
import threading

cdef extern from "<semaphore.h>" nogil:
    ctypedef struct sem_t:
        pass
    int sem_init(sem_t *, int, unsigned int)
    int sem_post(sem_t *)
    int sem_wait(sem_t *)

cdef extern from "<sys/eventfd.h>" nogil:
    int eventfd_read(int, uint64_t *)
    int eventfd_write(int, uint64_t)

cdef extern from * nogil:
    """
    #define publish(flag, value) __atomic_store_n(flag, value, __ATOMIC_RELEASE)
    #define observe(flag) __atomic_load_n(flag, __ATOMIC_ACQUIRE)
    """
    void publish(int *flag, int value)
    int observe(int *flag)

cdef enum:
    IDLE, WRITING, WRITTEN


cdef double _now_s() noexcept nogil:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return now.tv_sec + now.tv_nsec / 1e9


@cython.final
cdef class WriteThread:
    """See `write_thread.pyi`.

    Invariant: the fields of the write belong to the thread while the phase is WRITING, and otherwise to the owner.
    """

    cdef readonly int descriptor
    cdef object _thread
    cdef sem_t _requested
    cdef int _phase, _file, _error
    cdef Py_buffer _data
    cdef off_t _offset
    cdef Py_ssize_t _written
    cdef double _began_s, _ended_s

    def __init__(self, name):
        self.descriptor = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        sem_init(&self._requested, 0, 0)
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def _run(self):
        with nogil:
            while self._await_request():
                self._write()

    cdef bint _await_request(self) noexcept nogil:
        """Returns False for `stop`, which wakes the thread without a write."""
        while sem_wait(&self._requested) != 0:
            pass  # interrupted by a signal
        return observe(&self._phase) == WRITING

    cdef void _write(self) noexcept nogil:
        while True:
            self._written = pwrite(self._file, self._data.buf, self._data.len, self._offset)
            self._error = errno if self._written < 0 else 0
            if self._error != EINTR:
                break
        self._ended_s = _now_s()
        publish(&self._phase, WRITTEN)
        eventfd_write(self.descriptor, 1)

    def start(self, int file, data, off_t offset):
        if self._thread is None or observe(&self._phase) != IDLE:
            raise RuntimeError("the thread is busy or has stopped")
        PyObject_GetBuffer(data, &self._data, PyBUF_SIMPLE)
        self._file, self._offset, self._began_s = file, offset, _now_s()
        publish(&self._phase, WRITING)
        sem_post(&self._requested)

    @property
    def elapsed_s(self):
        return (_now_s() if observe(&self._phase) == WRITING else self._ended_s) - self._began_s

    def take_result(self):
        cdef uint64_t count
        if observe(&self._phase) != WRITTEN:
            raise RuntimeError("no write has ended")
        eventfd_read(self.descriptor, &count)
        PyBuffer_Release(&self._data)
        publish(&self._phase, IDLE)
        if self._error:
            raise OSError(self._error, os.strerror(self._error))
        return self._written

    def stop(self):
        thread, self._thread = self._thread, None
        if thread is None:
            return
        sem_post(&self._requested)
        thread.join()
        if self._phase == WRITTEN:
            PyBuffer_Release(&self._data)
            self._phase = IDLE
        close(self.descriptor)
