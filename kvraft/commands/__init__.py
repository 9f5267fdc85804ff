"""The `kvraft` command line.

Modules:

    main          the command group, with `serve`, `config`, `dev` and `demo`
    dev           runs a development cluster
    certs         `kvraft certs`
    init_command  `kvraft init`
    init          the directory of a deployment
    apply         installs and restores it on its machines
"""
