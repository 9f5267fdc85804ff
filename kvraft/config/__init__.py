"""Node configuration from flags, environment variables and a TOML file.

Modules:

    settings  the keys, their defaults and validation across keys
    values    parsing of single values
    flags     command-line flags and their help
"""
