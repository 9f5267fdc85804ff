"""Takes the place of a module that kvraft-client omits."""

_REMEDY = "is not part of kvraft-client; install the complete kvraft distribution from its wheel or git URL"

if __name__ == "__main__":
    raise SystemExit(f"kvraft: the server {_REMEDY}")
# With `name=`, `from kvraft import testing` would replace this message with its own.
raise ModuleNotFoundError(f"{__name__} {_REMEDY}")
