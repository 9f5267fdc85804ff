"""kvctl as an operating system process.

signals        SIGTERM and SIGHUP
streams        standard input and output
files          files that commands read and write
children       commands that kvctl runs
posix_tree     tracks a command's processes on Linux and macOS
guardian       the process that kills them if kvctl cannot
windows_tree   tracks them on Windows
deferred       defers imports that most commands do not use
"""
