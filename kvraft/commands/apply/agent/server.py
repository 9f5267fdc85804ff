"""Executes the workstation's calls: one line of JSON for each request and response."""

from __future__ import annotations

import importlib
import json
import os
import sys

from kvraft.commands.apply.agent.system import MachineError, System

RESPONSE = "kvraft-apply "
"""Starts each response, which a login script may precede with its own output."""


def serve() -> None:
    """Returns when the workstation disconnects."""
    os.umask(0o022)
    os.chdir("/")
    system = System()
    print(f"\n{RESPONSE}{{}}", flush=True)  # noqa: T201
    for request in sys.stdin.buffer:
        print(RESPONSE + respond(system, request), flush=True)  # noqa: T201


def respond(system: System, request: str | bytes) -> str:
    """Returns the function's `result` or its `error`."""
    call = json.loads(request)
    function = getattr(importlib.import_module(call["module"]), call["function"])
    try:
        return json.dumps({"result": function(system, *call["args"], **call["kwargs"])})
    except (MachineError, OSError) as error:
        return json.dumps({"error": str(error)})
