"""TLS and mTLS for client and peer connections.

Without TLS settings, connections are plaintext and a node listens only on loopback, unless `insecure` is set.

Modules:

    files        loads, checks and reloads PEM files
    credentials  gRPC server and channel credentials
    validation   checks that predict whether handshakes with a certificate will succeed
    renewal      polls the files for changes
    expiry       warnings and metrics of gateways and other processes without alarms
    peer_names   matches a peer's certificate to its member
    authority    a CA for development and small installations
    private_keys  generates, encodes and parses keys
    description  the output of `kvraft certs show`
"""
