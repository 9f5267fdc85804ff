"""The OpenAPI 3.1 document, which `make docs` generates from the protos and their comments."""

from __future__ import annotations

from pathlib import Path

DOCUMENT = Path(__file__).with_name("openapi.json")
