"""The `kvraft` command line.

Modules:

    main   the command group, with `serve`, `config`, `dev` and `demo`
    dev    runs a development cluster
    certs  `kvraft certs`
    init   `kvraft init`
    apply  `kvraft apply`
"""
