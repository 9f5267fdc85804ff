"""`kvraft init`, with the systemd units and the installation script that it copies.

Modules:

    command     flags, validation and the printed instructions
    deployment  the addresses and paths of the nodes and the gateway
    secrets     tokens, the backup and signing keys, and the contents of `initial_auth_file`
    files       writes the directory
"""
