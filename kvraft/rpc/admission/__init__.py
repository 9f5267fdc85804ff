"""Admission control: what happens to every call before and after its handler.

gate                     the entry of each call; start here
policy                   admits each operation: permissions, rate limit, quota and feature level
calls, connections       the limits of a connection; closing its socket
callers                  credentials, and the result of authentication
embedded_call            the context of a unary call that a stream carries
auditing                 audit records of administrative calls
redaction                responses for end users
sending                  stream writes and backpressure
"""
