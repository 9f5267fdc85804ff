"""kvctl: the command-line client for kvraft. See docs/reference/kvctl.md.

`root` dispatches to a module in `commands`, which parses its arguments, calls the client library and prints
the result. The client library, gRPC and rich are imported lazily to keep help and completion fast.

    groups, aliases      lazy command lookup, also by other tools' names
    settings             global options
    library              the client library, imported on first use
    arguments            arguments and options that commands share
    input_output         arguments that name a file, a standard stream or a value
    cluster, sharding    access to one cell, and operations on all
    printing             text and JSON output
    failure, exit_codes  exceptions as messages and exit codes
    process              signals, standard streams, files and subprocesses
    transactions         `kvctl txn`
    import_export        file formats and sources
    benchmark            `kvctl bench`
"""
