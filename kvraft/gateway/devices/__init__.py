"""The gateway's side of the device protocol (`protos/kvraft/v1/device.proto`).

    device ==WebSocket or gRPC==> endpoints -> connection -> `kvraft.gateway.multiplexing`

endpoints    the WebSocket and the gRPC stream; start here
json_frames  the frames as JSON
connection   one device: its frames and calls
call_queue   its calls that wait
outbox       the frames that wait for it
"""
