"""Server-sent events (SSE) and `/v1/socket`. They keep working, but new features go into `devices`.

sse              SSE streams of key changes, messages and presence
sockets          message delivery, acknowledgement and presence over WebSocket
reader_sessions  sessions for devices that read over SSE
presence         presence subscriptions that fail over
"""
