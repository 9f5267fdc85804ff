from kvraft.api cimport binary

cdef dict _DECODED, _UNQUEUED

cpdef tuple devices_and_blocks(bytes user_row)
cpdef tuple unqueued_receipt_devices(bytes user_row)
