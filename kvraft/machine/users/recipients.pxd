cpdef recipients(state, message)
