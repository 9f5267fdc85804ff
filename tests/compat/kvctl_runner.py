"""Runs many kvctl commands in one process, with whichever version is imported.

Reads a JSON list of [arguments, stdin] and prints a list of [exit code, stdout].
"""

import json
import sys

from click.testing import CliRunner

from kvctl.root import kvctl

if __name__ == "__main__":
    environment = {"KVRAFT_ENDPOINTS": sys.argv[1]}
    results = [
        CliRunner().invoke(kvctl, arguments, input=stdin, env=environment, catch_exceptions=False)
        for arguments, stdin in json.load(sys.stdin)
    ]
    json.dump([(each.exit_code, each.stdout) for each in results], sys.stdout)
