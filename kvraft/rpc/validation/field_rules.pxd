cdef dict _IDS
