"""Like `wrong_clock.py`, with background work that can be paused: `python paused_expiry.py FILE SECONDS ...`.

While the file exists, it holds the number of times that the leader may still propose `expire` commands.
"""

from __future__ import annotations

import runpy
import sys
from pathlib import Path
from typing import Any
from unittest import mock

from kvraft.node.replica.expiry import Expiry

if __name__ == "__main__":
    file, propose = Path(sys.argv.pop(1)), Expiry._propose

    def propose_unless_paused(*arguments: Any) -> None:
        if file.exists():
            if not (left := int(file.read_text() or 0)):
                return
            file.write_text(str(left - 1))
        propose(*arguments)

    with mock.patch.object(Expiry, "_propose", propose_unless_paused):
        runpy.run_path(str(Path(__file__).with_name("wrong_clock.py")), run_name="__main__")
