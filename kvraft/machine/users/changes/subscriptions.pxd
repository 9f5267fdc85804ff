cpdef of(state)
