"""Runs kvraft without its compiled modules."""

import os
import runpy
import sys

if __name__ == "__main__":
    del sys.path[0]
    os.environ["KVRAFT_PURE_PYTHON"] = "1"
    runpy.run_module("kvraft", run_name="__main__")
