"""The settings of all processes, from a TOML file, environment variables and flags.

Modules:

    values    the kinds of values, such as durations and paths, which kvctl's flags also use
    reader    reads and validates a class of settings
    flags     the command-line flags of such a class, and their help
    settings  a node's settings
    clients   the settings of all processes that connect to a cluster
"""
