cpdef require(level, option=*)
