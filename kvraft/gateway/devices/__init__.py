"""The gateway's side of the device protocol (`protos/kvraft/v1/device.proto`).

    device ==WebSocket or gRPC==> endpoints -> connection -> cell_stream ==one stream per cell==> leader

endpoints    the WebSocket and the gRPC stream; start here
json_frames  the frames as JSON
connection   one device: its frames and calls
outbox       the frames that wait for it
cell_stream  the stream to one cell's leader, which outlives failovers
multiplexer  chooses each device's cell, and expires what waits too long
methods      the RPCs that a device can call
failures     errors as frames
"""
