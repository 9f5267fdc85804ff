cpdef add(list keys, request)
cpdef end(list keys, request, bint has_succeeded)
