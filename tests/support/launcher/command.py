"""python -I -S command.py SOCKET PROGRAM ARGUMENT...    stands in for `kvraft` or `kvctl` in a shell

The test process runs the program with this process's streams. This one forwards signals, and ends as the
program does. It starts in a twentieth of kvctl's time, as long as it imports nothing more.
"""

import marshal
import os
import signal
import socket
import sys

FORWARDED = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main(address, program, *arguments):
    words = ["-m", program, *arguments]
    # The listing includes its own descriptor. Any other, as of `<(command)`, would not reach the program.
    if sorted(os.listdir("/proc/self/fd")) != ["0", "1", "2", "3"] or not all(map(is_open, range(3))):
        os.execv(sys.executable, [sys.executable, *words])
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as relay:
        relay.connect(address)
        request = words, dict(os.environ), os.getcwd(), os.umask(0)
        socket.send_fds(relay, [marshal.dumps(request)], range(3))
        for number in FORWARDED:
            signal.signal(number, lambda number, _: relay.send(bytes([number])))
        code = int(relay.recv(32))
    os._exit(code if code >= 0 else 128 - code)


def is_open(descriptor):
    return os.path.exists(f"/proc/self/fd/{descriptor}")


if __name__ == "__main__":
    main(*sys.argv[1:])
