cpdef of(state)
cpdef absent_after_ms(state)
