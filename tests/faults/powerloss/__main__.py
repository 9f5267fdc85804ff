"""python -m tests.faults.powerloss    see `tests.faults.powerloss.long_form`"""

from __future__ import annotations

import sys

from tests.faults.powerloss.long_form import main

if __name__ == "__main__":  # not in the worker processes
    sys.exit(main())
