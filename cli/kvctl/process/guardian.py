"""The guardian: the parent of a command, which kills all of the command's processes if kvctl cannot.

It kills them when its pipe from kvctl closes, or when the last deadline from that pipe passes. The command
stays in kvctl's process group and so keeps the terminal. The guardian moves to its own session, where no
signal for that group reaches it. On Linux it adopts orphans, so no process can leave its descendants.

    arguments    the descriptors of the two pipes; the signals of `BLOCKED` that the command unblocks, with
                 commas; its `LC_CTYPE=VALUE`, or an empty word if it has none; and the command
    from kvctl   lines with a deadline on the monotonic clock
    to kvctl     lines: `started PID`, `failed ERRNO`, `exited RETURNCODE`, `expired 0`, `finished 0`

It exits with its last child. It starts once for each command, so it imports only the standard library.
"""

import os
import select
import signal
import sys
import time
from contextlib import suppress

BLOCKED = [each for each in signal.Signals if each.name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT")]
"""kvctl starts the guardian with these signals blocked."""
MARK = "# guardian of a command"
"""The first line of the program on a guardian's command line."""
_PR_SET_CHILD_SUBREAPER = 36
_KILL_INTERVAL_S = 0.005
_POLL_S_MAX = 86_400
"""poll() takes no timeout above 24 days."""

Table = dict[int, tuple[int, bytes]]
"""The parent and the start time of each live process. The time distinguishes a reused process ID."""


class Descendants:
    """The descendants of a process, including those that were seen earlier and are now orphans."""

    def __init__(self, root: int, since_ticks: int | None = None) -> None:
        """Omits the processes that started before `since_ticks`, a result of `start_ticks`."""
        self._root = root
        self._since_ticks = since_ticks
        self._known: dict[int, bytes] = {}
        self._signaled: set[int] = set()

    def add(self, pid: int) -> None:
        """Includes an orphan."""
        if found := _processes().get(pid):
            self._known[pid] = found[1]

    def reap(self) -> None:
        """Collects those that have exited as children of this process."""
        for pid in self._signaled:
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)

    def any_known(self) -> bool:
        """Returns whether any are left, without a search if none was ever seen."""
        return bool(self._known and self._find())

    def send(self, *signums: int) -> int:
        """Signals each process, and returns their number. It skips those of other users. A nested kvctl
        forwards the signal to its own command, whose cleanup a second one could interrupt."""
        pids = self._find()
        if signal.SIGKILL not in signums:
            for nested in filter(_is_guardian, tuple(pids)):
                guarded = {nested, *Descendants(nested)._find()}
                pids = [pid for pid in pids if pid not in guarded]
        self._signaled.update(pids)
        reached = 0
        for pid in pids:
            with suppress(ProcessLookupError, PermissionError):
                for signum in signums:
                    os.kill(pid, signum)
                reached += 1
        return reached

    def kill(self) -> None:
        """Kills them, and any that they start meanwhile."""
        while self.send(signal.SIGKILL):
            time.sleep(_KILL_INTERVAL_S)

    def _find(self) -> list[int]:
        """Returns parents before their children: a script that outlived its child would run its next line."""
        table = _processes()
        children: dict[int, list[int]] = {}
        for pid, (parent, start) in table.items():
            if self._since_ticks is None or int(start) >= self._since_ticks:
                children.setdefault(parent, []).append(pid)
        alive = [pid for pid, start in self._known.items() if pid in table and table[pid][1] == start]
        found = dict.fromkeys([*children.get(self._root, ()), *alive])
        pending = list(found)
        while pending:
            new = [pid for pid in children.get(pending.pop(), ()) if pid not in found]
            found.update(dict.fromkeys(new))
            pending += new
        self._known = {pid: table[pid][1] for pid in found}
        return list(found)


def _is_guardian(pid: int) -> bool:
    """Returns False on a platform without /proc. A command that is about to start has the same arguments as
    its guardian, but leads no session."""
    with suppress(OSError), open(f"/proc/{pid}/cmdline", "rb") as arguments:
        return os.getsid(pid) == pid and f"\0-c\0{MARK}\n".encode() in arguments.read()
    return False


def _processes() -> Table:
    return _from_proc() if os.path.exists("/proc/self/stat") else _from_ps()


def _from_proc() -> Table:
    table = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError):
            fields = _stat(int(name))
            state, parent, threads, start = fields[0], fields[1], fields[17], fields[19]
            if state != b"Z" or int(threads) > 1:
                table[int(name)] = int(parent), start
    return table


def _stat(pid: int) -> list[bytes]:
    with open(f"/proc/{pid}/stat", "rb") as stat:
        return stat.read().rpartition(b")")[2].split()


def start_ticks(pid: int) -> int | None:
    """Returns the start time of a process, or None on a platform without /proc."""
    with suppress(OSError, IndexError):
        return int(_stat(pid)[19])
    return None


def _from_ps() -> Table:
    import subprocess

    command = ["/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "lstart="]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as ps:  # noqa: S603
        rows = [line.split(maxsplit=3) for line in ps.communicate()[0].splitlines()]
    return {
        int(pid): (int(parent), start)
        for pid, parent, state, start in rows
        if int(pid) != ps.pid and not state.startswith(b"Z")
    }


def adopt_orphans(*, is_enabled: bool) -> None:
    """Sets whether this process becomes the parent of its orphaned descendants. Only Linux can do that."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError):  # a Python without ctypes, or a static one
            import ctypes

            ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, int(is_enabled), 0, 0, 0)


def _report(reports: int, event: str, number: int = 0) -> None:
    with suppress(BrokenPipeError):
        os.write(reports, f"{event} {number}\n".encode())


def _start(command: list[str], unblocked: list[signal.Signals], reports: int) -> int:
    """Leaves the process group, and only then lets the command run in it. Returns its process ID."""
    signal.signal(signal.SIGCHLD, lambda *_: None)  # if it is ignored, an exit leaves no status
    released, release = os.pipe()
    if not (pid := os.fork()):
        os.close(release)
        if not os.read(released, 1):  # the guardian was killed
            os._exit(127)
        _execute(command, unblocked, reports)
    os.setsid()
    if signal.SIGINT in signal.sigpending():  # a Ctrl-C from before the command existed
        os.kill(pid, signal.sigwait([signal.SIGINT]))
    os.write(release, b"\n")
    os.close(released)
    os.close(release)
    with suppress(OSError):  # kvctl may have started without stdin
        os.close(0)  # otherwise a write to a command that has closed its stdin would block
    return pid


def _execute(command: list[str], unblocked: list[signal.Signals], reports: int) -> None:
    """Becomes the command, and never returns. kvctl learns the process ID before anything runs."""
    try:
        _report(reports, "started", os.getpid())
        for signum in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
            signal.signal(signum, signal.SIG_DFL)
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, unblocked)
        os.execvp(command[0], command)  # noqa: S606 - the user's
    except OSError as error:
        _report(reports, "failed", error.errno or 0)
    finally:
        os._exit(127)


def _relay_signals() -> None:
    """A script that runs `kill $PPID` means kvctl."""
    kvctl_pid = os.getppid()

    def relay(signum: int, _frame: object) -> None:
        if os.getppid() == kvctl_pid != 1:
            os.kill(kvctl_pid, signum)

    for signum in BLOCKED:
        signal.signal(signum, relay)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, BLOCKED)


def _reap(command_pid: int, reports: int) -> bool:
    """Collects the children that have exited. Returns whether any are left."""
    try:
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            if exited[0] == command_pid:
                _report(reports, "exited", os.waitstatus_to_exitcode(exited[1]))
    except ChildProcessError:
        return False
    return True


def readable(descriptors: list[int], timeout_s: float) -> list[int]:
    """Returns the descriptors that are readable or closed, after a wait of at most `timeout_s`. Unlike
    select(), it accepts the numbers from 1,024, which follow if the caller has passed on that many."""
    events = select.poll()
    for each in descriptors:
        events.register(each, select.POLLIN)
    return [each for each, _ in events.poll(min(timeout_s, _POLL_S_MAX) * 1_000)]


def _guard(command_pid: int, deadlines: int, reports: int) -> bool:
    """Waits until no process is left, or until they must be killed. Returns whether they must."""
    woken, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake)
    deadline_s = float("inf")
    while _reap(command_pid, reports):
        ready = readable([deadlines, woken], max(0.0, deadline_s - time.monotonic()))
        if woken in ready:
            os.read(woken, 1 << 16)
        if not ready and time.monotonic() >= deadline_s:
            _report(reports, "expired")
            return True
        if deadlines in ready:
            if not (lines := os.read(deadlines, 1 << 16)):
                return True
            deadline_s = float(lines.split()[-1])
    return False


def main() -> None:
    """Runs the command of the process's arguments."""
    deadlines, reports = map(int, sys.argv[1:3])
    os.set_inheritable(deadlines, False)
    os.set_inheritable(reports, False)
    signal_names, locale, *command = sys.argv[3:]
    os.environ.pop("LC_CTYPE", None)  # this interpreter may have set it too
    if locale:
        os.environ["LC_CTYPE"] = locale.removeprefix("LC_CTYPE=")
    adopt_orphans(is_enabled=True)
    pid = _start(command, [each for each in BLOCKED if each.name in signal_names.split(",")], reports)
    _relay_signals()
    if _guard(pid, deadlines, reports):
        Descendants(os.getpid()).kill()
        _reap(pid, reports)
    _report(reports, "finished")


if __name__ == "__main__":
    main()
