"""kvctl as an operating system process.

signals   SIGTERM and SIGHUP
streams   standard input and output
files     atomic writes
children  subprocesses
deferred  defers imports that most commands do not use
"""
