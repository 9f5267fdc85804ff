from kvraft.api cimport binary

cdef dict _DECODED, _OPTIONS, _UNQUEUED

cpdef tuple devices_and_blocks(bytes user_row)
cpdef tuple receipt_options(bytes user_row)
cpdef tuple unqueued_receipt_devices(bytes user_row)
