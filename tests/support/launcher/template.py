"""python template.py MODULE...    imports the modules, and forks a program for each request on stdin

`package.*` stands for all modules of a package. One that does not exist is skipped, because releases differ.
So is one that needs the transport's C extension if that is unavailable.
A request is a dictionary, with the descriptors of the standard streams attached. The response is a PID.
"""

import gc
import importlib
import marshal
import os
import pkgutil
import runpy
import signal
import socket
import sys

REQUEST_BYTES_MAX = 1 << 18


def preload(names):
    if names[0].startswith("kvraft.commands"):
        # As the entry point does, which must not be imported when it is run.
        getattr(importlib.import_module("kvraft.__main__"), "import_structlog", lambda: None)()
        del sys.modules["kvraft.__main__"]
    for name in names:
        package = name.removesuffix(".*")
        try:
            module = importlib.import_module(package)
        except ImportError as error:
            is_absent = isinstance(error, ModuleNotFoundError) and f"{package}.".startswith(f"{error.name}.")
            if not (is_absent or str(error.name).endswith("nghttp2")):
                raise
            continue
        if package != name:
            for each in pkgutil.iter_modules(getattr(module, "__path__", []), f"{package}."):
                importlib.import_module(each.name)


def serve():
    """Returns only in a child, with its request and streams."""
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            message, streams, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not message:
                os._exit(0)
            ready, reporting = os.pipe()
            if (intermediate := os.fork()) == 0:
                if os.fork():
                    os._exit(0)
                request = marshal.loads(message)
                detach(request)
                os.write(reporting, b"%d" % os.getpid())
                os.close(ready)
                os.close(reporting)
                return request, streams
            for descriptor in (*streams, reporting):
                os.close(descriptor)
            os.waitpid(intermediate, 0)
            requests.send(os.read(ready, 32))
            os.close(ready)


def detach(request):
    """Does what must precede the response: the caller may at once signal the child or its group."""
    if request["new_session"]:
        os.setsid()
    elif request["process_group"] >= 0:
        os.setpgid(0, request["process_group"])
    signal.signal(signal.SIGINT, signal.default_int_handler)


def run(request, streams, defaults):
    for standard, descriptor in enumerate(streams):
        os.dup2(descriptor, standard)
        os.close(descriptor)
    os.chdir(request["directory"])
    if request["umask"] >= 0:
        os.umask(request["umask"])
    os.environ.clear()
    os.environ.update(defaults)
    os.environb.update(request["variables"])
    words = sys.orig_argv[1:] = [*map(os.fsdecode, request["words"])]
    is_module = words[0] == "-m"
    program, *_ = sys.argv[:] = words[is_module:]
    if not sys.flags.safe_path:
        sys.path.insert(0, os.fsdecode(request["directory"]) if is_module else os.path.dirname(program))
    if is_module:
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    else:
        runpy.run_path(program, run_name="__main__")


def main():
    if not sys.flags.safe_path:
        del sys.path[0]
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for pytest, which then closes stdin
    inherited = set(os.environ)
    gc.disable()
    preload(sys.argv[1:])
    gc.freeze()  # a collection in a child would copy every page that has an object
    gc.enable()
    assert len(os.listdir("/proc/self/task")) == 1, "an import started a thread, which a child would lack"
    defaults = {name: value for name, value in os.environ.items() if name not in inherited}
    run(*serve(), defaults)


if __name__ == "__main__":
    main()
