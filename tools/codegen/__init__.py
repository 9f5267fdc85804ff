"""Generates the reference pages, `openapi.json`, the client libraries' tables and types, and `fields.pxd`.

`make protos docs` runs each generator, and tests check that its output is current.
"""

from pathlib import Path

ROOT = Path(__file__).parents[2]
