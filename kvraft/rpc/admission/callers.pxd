cpdef credentials_of(context)
cpdef credentials_of_token(str token)
cpdef header_of(context, str wanted)
