"""Code shared by the gRPC servers: a node's client and peer ports, the gateway and the etcd proxy.

servers      server options, listeners and method handlers
transports   the choice between libnghttp2 and grpcio
status       conversion of errors to gRPC statuses
rate_limit   per-caller rate limiting
"""
