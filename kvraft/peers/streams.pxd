# Compiled without declarations: a C class cannot be generic.
