"""Workarounds for the bugs and gaps of h2corn 2.0, the HTTP server behind `proxy.web_server`.

Other ASGI servers lack HTTP/2 trailers or per-stream flow control, which gRPC needs, or are much slower.

Modules, with the numbers of the problems that they solve:

    relay      accepts connections and relays them to h2corn's private socket (1 to 5); start here
    tls        terminates TLS, because the relay needs plaintext (1, 2, 4)
    websocket  replaces h2corn's WebSockets (1, 2)
    startup    imports h2corn (6, 7)

Problems:

1. After a WebSocket fragment that is not the last, h2corn stops decoding until more input arrives. A
   fragmented message stalls although all of it was received.
2. Its ping timeout closes a healthy WebSocket on a slow link, where the ping waits behind other data.
3. It stops when it runs out of file descriptors, so connections must be limited before they reach it.
4. It cannot replace its certificate without closing connections.
5. It always offers WebSockets over HTTP/2 (RFC 8441). Ours need HTTP/1.1, and its own have problems 1 and 2.
6. Its allocator keeps freed memory resident.
7. Its startup banner cannot be disabled, and would show the private socket as the address.

Three more are handled where they arise:

- Its send queue is bounded by message count, not by size: `gateway.media_download`.
- It delays response headers until the body begins: `gateway.devices.endpoints` and `gateway.relay`.
- A draining server tells systemd that the whole process is stopping: `proxy.web_server`.

One has no workaround: its limit of 200 stream resets in 10 s for each connection cannot be configured.

The workarounds rely on undocumented behavior, so `pyproject.toml` allows only the tested minor version.
Before raising the bound, run `tests/unit/proxy` and the gateway's tests, and remove obsolete workarounds.
"""
