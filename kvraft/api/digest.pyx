"""The native form of `digest.py`, which documents it.

It calls the C function of the `xxhash` package directly, which saves converting the arguments and result.
Where a build of that package does not export the function, it calls the Python one.
"""

import os
import sys

from xxhash import xxh3_64_intdigest

from cpython.bytes cimport PyBytes_AS_STRING
from posix.dlfcn cimport RTLD_NOW, dlopen, dlsym

from kvraft.api.binary cimport numbered

MASK = (1 << 64) - 1
CHECKSUM_BYTES = 8

ctypedef uint64_t (*Hash)(const void *data, size_t size, uint64_t seed) noexcept


cdef Hash _find_hash() except? NULL:
    file = getattr(sys.modules.get("xxhash._xxhash"), "__file__", None)
    cdef bytes path = os.fsencode(file or "")
    cdef void *library = dlopen(path, RTLD_NOW) if path else NULL
    cdef Hash found = NULL
    if library != NULL:
        found = <Hash>dlsym(library, "XXH3_64bits_withSeed_dispatch")  # uses the widest vector instructions
        if found == NULL:
            found = <Hash>dlsym(library, "XXH3_64bits_withSeed")
    return found if found != NULL and found(<char *>b"kvraft", 6, 1) == xxh3_64_intdigest(b"kvraft", 1) else NULL


cdef Hash _direct_hash = _find_hash()


cdef inline uint64_t _hash(bytes data, uint64_t seed) except? 0:
    cdef Py_ssize_t size = len(data)
    if _direct_hash == NULL:
        return xxh3_64_intdigest(data, seed)
    return _direct_hash(PyBytes_AS_STRING(data), size, seed)


cpdef uint64_t row_hash(bytes key, bytes value) except? 0:
    return _hash(value, _hash(key, 0))


cpdef uint64_t after_change(uint64_t digest, bytes key, bytes value, bytes previous) except? 0:
    cdef uint64_t seed = _hash(key, 0)
    if value is not None:
        digest += _hash(value, seed)
    if previous is not None:
        digest -= _hash(previous, seed)
    return digest


cpdef bytes row_checksum(bytes key, bytes value):
    return numbered(b"", b"", row_hash(key, value))
