"""Starts kvraft's programs by forking a *template*: a process that has already imported their modules.

Imports take most of the time of a node's start, and nearly all of kvctl's. After `install()`, `subprocess`
and `asyncio` fork these commands instead of executing them, whether a test or `LocalCluster` runs them:

    python -m kvraft ...    python -m kvctl ...    python SCRIPT ..., for a script in `SCRIPTS`
    python -m tests.clients.python_driver

The result is an ordinary child process with the requested arguments, environment, directory and standard
streams, so callers use `Popen` as usual. A shell gets the same from the commands on `relay.path()`.

A forked program cannot show a fault in its imports, its memory use or its `/proc/PID/cmdline`. It also shares
the hash seed and module-level random generators with its siblings. A test with the mark `cold_start`
therefore executes everything, as do all tests on systems other than Linux.

Modules:

    template      the process that forks
    relay         serves the commands of a shell
    command       `kvraft` and `kvctl` in a shell
"""

from __future__ import annotations

import atexit
import ctypes
import marshal
import os
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).parents[3]
RELEASES = Path(sys.prefix, "releases")
"""The sources of released versions. They never change, so they can have templates too."""

_SERVER = (
    *("kvraft.commands.main", "uvloop", "encodings.idna"),
    *("kvraft.tls.validation", "cryptography.hazmat.backends.openssl.backend"),
)
NODE = (
    *_SERVER,
    *("kvraft.server.main", "kvraft.server.client_certificates", "kvraft.restore.terminal"),
    *("kvraft.transport.server", "kvraft.transport.channel", "unittest.mock"),
)
PROXY = (*_SERVER, "kvraft.gateway.app", "kvraft.gateway.workers", "kvraft.proxy.web_server")
KVCTL = (
    *("kvraft.client", "kvraft.client.sync.*", "kvctl.root", "kvctl.commands.*"),
    *("rich.console", "rich.table"),
)
"""The modules that each kind of template imports. A forked program imports any others itself."""
PROXY_COMMANDS = ("gateway", "console", "etcd")
SCRIPTS = {
    str(ROOT / "tests" / directory / f"{name}.py"): modules
    for modules, directory, names in (
        (NODE, "cluster/programs", ("pause_at_step", "slow_disk", "stop_at_step", "wrong_clock")),
        (KVCTL, "compat", ("kvctl_runner", "old_program")),
    )
    for name in names
}
"""Scripts and their templates. Their patches must take effect although the modules are already imported."""

_READ_AT_START = re.compile(
    r"PYTHON|LANG$|LC_|TZ$|LD_|MALLOC_|MIMALLOC_|PROTOCOL_BUFFERS_|KVRAFT_PURE_PYTHON|GRPC_(?!VERBOSITY)"
)
"""Variables that the interpreter or an import reads. Each combination of values has its own template."""
_PR_SET_CHILD_SUBREAPER = 36

is_enabled = sys.platform == "linux"


class Template:
    """A process that has imported `modules`, and forks children of this process."""

    def __init__(
        self, modules: Sequence[str], variables: Mapping[str, str], wrapper: Sequence[str] = ()
    ) -> None:
        """`wrapper` is a command that runs the template, such as a tracer that follows forks."""
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            # Python caches whether a standard stream is seekable, and the streams of a child may not be.
            self._process = subprocess.Popen(
                [*wrapper, sys.executable, Path(__file__).with_name("template.py"), *modules],
                env=variables,
                stdin=theirs,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )

    def fork(self, request: Mapping[str, object], streams: Sequence[int]) -> int:
        """Returns the process ID of the child. `template.run` reads the request."""
        with _adopting_orphans():
            try:
                socket.send_fds(self._socket, [marshal.dumps(request)], streams)
                response = self._socket.recv(32)
            except ConnectionError:
                response = b""
        assert response, f"the template failed:\n{self._process.stdout.read().decode()}"
        return int(response)

    def close(self) -> None:
        """Ends the template. A wrapper may also wait for its children."""
        self._socket.close()
        self._process.communicate()


@contextmanager
def _adopting_orphans() -> Iterator[None]:
    """The template forks twice, and the intermediate process exits. Linux then makes the orphan a child of
    this process, which can wait for it. Other orphans are left to init, which reaps them."""
    prctl = ctypes.CDLL(None).prctl
    with _forking:
        prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            yield
        finally:
            prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


_forking = threading.RLock()
_templates: dict[object, Template] = {}
_chosen: list[Template] = []
_fork_exec = subprocess._fork_exec


def install() -> None:
    """Replaces the function with which `subprocess` creates a process. It has no public hook for that."""
    subprocess._USE_POSIX_SPAWN = False
    subprocess._fork_exec = _fork_or_execute


@contextmanager
def forking_from(template: Template) -> Iterator[None]:
    """Uses a template of the caller's for the programs that are started meanwhile."""
    with _forking:
        _chosen.append(template)
        try:
            yield
        finally:
            _chosen.pop()


def _fork_or_execute(*parameters) -> int:
    words, _, _, kept, directory, assignments, stdin, _, _, stdout, _, stderr, *rest = parameters
    _, _, _, new_session, process_group, gid, groups, uid, umask, preexec_fn = rest[:10]
    words = [os.fsdecode(word) for word in words]
    modules = _modules_of(words)
    # `kept` always has the pipe on which a child reports that it could not be executed.
    is_plain = len(kept) == 1 and (gid, groups, uid, preexec_fn) == (None, None, None, None)
    if not (modules and is_plain and (is_enabled or _chosen)):
        return _fork_exec(*parameters)
    variables = dict(os.environ if assignments is None else map(_assignment, assignments))
    directory = os.path.abspath(os.fsdecode(directory or "."))
    streams = [standard if given == -1 else given for standard, given in enumerate((stdin, stdout, stderr))]
    if any(map(os.isatty, streams)) or not _has_fixed_sources(directory, variables):
        return _fork_exec(*parameters)
    request = {  # in bytes, because the template may have another locale
        "words": [*map(os.fsencode, words[1:])],
        "variables": {os.fsencode(name): os.fsencode(value) for name, value in variables.items()},
        "directory": os.fsencode(directory),
        "umask": umask,
        "new_session": bool(new_session),
        "process_group": process_group,
    }
    with _forking:
        return (_chosen[-1] if _chosen else _template_for(modules, variables)).fork(request, streams)


def _assignment(text: bytes) -> list[str]:
    return os.fsdecode(text).split("=", 1)


def _modules_of(words: list[str]) -> tuple[str, ...]:
    """Returns the modules of the template for a command, or nothing if it must be executed."""
    match words:
        case [sys.executable, "-m", "kvctl" | "tests.clients.python_driver", *_]:
            return KVCTL
        case [sys.executable, "-m", "kvraft", command, *_] if command in PROXY_COMMANDS:
            return PROXY
        case [sys.executable, "-m", "kvraft", *_]:
            return NODE
        case [sys.executable, script, *_] if script in SCRIPTS:
            return SCRIPTS[script]
    return ()


def _has_fixed_sources(directory: str, variables: Mapping[str, str]) -> bool:
    """Returns False if the program could import files that a test has written."""
    added = [Path(each) for each in variables.get("PYTHONPATH", "").split(os.pathsep) if each]
    has_copy = directory != str(ROOT) and Path(directory, "kvraft", "__init__.py").exists()
    is_fixed = all(each in (ROOT, ROOT / "cli") or each.is_relative_to(RELEASES) for each in added)
    return is_fixed and os.path.isdir(directory) and not has_copy


def _template_for(modules: tuple[str, ...], variables: Mapping[str, str]) -> Template:
    fixed = {name: value for name, value in variables.items() if _READ_AT_START.match(name)}
    key = (modules, frozenset(fixed.items()))
    if key not in _templates:
        _templates[key] = Template(modules, fixed)
    return _templates[key]


@atexit.register
def _close_templates() -> None:
    while _templates:
        _templates.popitem()[1].close()
