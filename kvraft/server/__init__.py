"""Assembles a node process.

Modules:

    main                 start-up and shutdown; start here
    preflight            checks addresses and the limit on open files
    identity             determines which member a data directory belongs to
    replica_settings     derives the replica's settings from the configuration
    join_flags           the settings that a new member copies
    admin_socket         the Unix socket that needs no token
    initial_auth         enables auth in a new cluster
    tls                  certificates of the client port and the peer port
    client_certificates  the alarm for the certificates of clients
    delays               measures how slow the disk and the CPU are
    scans                schedules the scans for damage
    mismatches           keeps a digest mismatch across restarts
    sharding             connects the node to other cells
    ops                  the HTTP endpoint for metrics, probes and debugging
    tracing              OpenTelemetry spans
"""
