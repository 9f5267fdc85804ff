"""Devices and sessions (`session_*`), and `presence_watch`, with `remote_presence` for other cells."""
