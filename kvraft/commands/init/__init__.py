"""`kvraft init`, with the systemd units and the scripts that it runs on the machines.

Modules:

    command       flags and validation
    deployment    the addresses and paths of nodes and gateways
    secrets       tokens, the backup and signing keys, and the contents of `initial_auth_file`
    files         writes the directories
    unit_storage  lets a node's unit write to storage inside a system directory
    additions     reads an existing deployment, and adds a cell, node, gateway or push worker
    env_files     updates the endpoints in the env files
    shell_file    finds the assignments in such a file
    new_site      a new deployment from the log archive of another
    restoring     restores the nodes of a deployment, with the script restore.sh
    instructions  the printed summary and commands
"""
