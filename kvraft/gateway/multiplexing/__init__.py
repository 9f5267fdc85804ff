"""Carries all devices of a gateway over one stream per cell (`protos/kvraft/v1/gateway.proto`).

multiplexer  chooses each device's cell, and expires what waits too long; start here
cell_stream  the stream to one cell's leader, which outlives failovers
requests     encodes and buffers its commands
handle       a device and its calls, as that stream sees them
methods      the RPCs that a device can call
failures     errors as frames
"""
