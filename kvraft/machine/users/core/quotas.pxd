cpdef history_policy(state, level)
cpdef of(state)
cpdef in_effect(state, level)
cpdef absent_after_ms(state)
