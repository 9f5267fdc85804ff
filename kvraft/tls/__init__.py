"""Encrypted links: between callers and nodes, and among nodes.

    files         the PEM files of one side of a link: checked, read, and read again when they change
    credentials   what gRPC makes of them, for a port and for who connects
    validation    checks that predict whether handshakes with a certificate will succeed
    renewal       looks at them while they are in use
    peer_names    whether a peer's certificate is that of the member it speaks for
    authority     certificates for development and small installations
    description   what a certificate says, and how long it lives

Without a single setting everything is plaintext, and a node then listens on this machine only.
"""
