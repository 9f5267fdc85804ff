"""Runs kvraft from the source of a release: `python released_node.py DIRECTORY serve ...`."""

import runpy
import sys

if __name__ == "__main__":
    sys.path[0] = sys.argv.pop(1)
    runpy.run_module("kvraft", run_name="__main__")
