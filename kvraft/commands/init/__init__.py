"""The directory of a deployment, which `kvraft init` writes, and the systemd units.

Modules:

    deployment    the addresses and paths of nodes and gateways
    secrets       tokens, the backup and signing keys, and the contents of `initial_auth_file`
    files         writes the directories
    variables     reads the environment files of systemd
    additions     reads an existing deployment, and adds a cell, node, gateway or push worker
    env_files     updates the endpoints of kvctl and the services
    new_site      a new deployment from the log archive of another
    instructions  the printed summary and commands
"""
