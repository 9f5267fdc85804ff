# Compiled without declarations: a frozen dataclass sets its derived fields in a way that a C class does not allow.
