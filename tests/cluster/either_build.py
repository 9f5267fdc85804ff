"""python either_build.py compiled|interpreted ARGUMENT...    runs kvraft so, whatever the environment says"""

import os
import runpy
import sys

if __name__ == "__main__":
    del sys.path[0]
    os.environ["KVRAFT_PURE_PYTHON"] = "1" if sys.argv.pop(1) == "interpreted" else ""
    runpy.run_module("kvraft", run_name="__main__")
