"""Everything outside function signatures and protos that a script or deployment depends on, one fact a line.

A version is compatible with a release if it has all of the release's facts and no new requirement.
"""

from __future__ import annotations

import enum
import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import click

import kvctl
import kvraft
from kvctl.exit_codes import ExitCode
from kvctl.root import kvctl as kvctl_command
from kvraft.api.reasons import Reason
from kvraft.commands.main import main as kvraft_command
from kvraft.config.flags import SettingOption
from kvraft.config.reader import LOG_FORMAT, LOG_LEVEL, declared, environment_variable
from kvraft.config.settings import ServerConfig
from kvraft.gateway import chat_module, tickets
from kvraft.gateway.metrics import METRICS as GATEWAY_METRICS
from kvraft.gateway.routes import routes
from kvraft.gateway.settings import GatewaySettings
from kvraft.process import exit_codes
from kvraft.proxy.policy import Policy
from kvraft.server.ops.metrics import METRICS as NODE_METRICS
from tests.compat import device_protocol
from tests.compat.python_api import exports
from tests.compat.releases import FROZEN, ROOT

CHART_SCHEMA = ROOT / "deploy/helm/kvraft/values.schema.json"
_REQUIRES = " requires "


def facts() -> set[str]:
    """Returns the surface of the imported version."""
    return {
        *_command("kvraft", kvraft_command),
        *_command("kvctl", kvctl_command),
        *_settings(),
        *_chart(),
        *_errors(),
        *_http(),
        *_chat_module(),
        *device_protocol.facts(),
        *_literals(),
        *_types(),
    }


def released() -> set[str]:
    """Returns the surface of the last release."""
    return set((FROZEN / "surface.txt").read_text().splitlines())


def breaks(earlier: set[str], current: set[str]) -> list[str]:
    """Returns what a user of the earlier surface would miss, or would have to supply."""
    missing = [f"removed: {fact}" for fact in earlier - current if _REQUIRES not in fact]
    required = [f"new: {fact}" for fact in current - earlier if fact.partition(_REQUIRES)[0] in earlier]
    return sorted(missing + required)


def _command(path: str, command: click.Command) -> Iterator[str]:
    yield f"command {path}"
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    shared = {name for each in kvctl_command.params for name in each.opts}
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            names = [*parameter.opts, *parameter.secondary_opts]
            value = "" if parameter.is_flag else " VALUE"
        else:
            names, value = [f"argument-{arguments.index(parameter) + 1}"], ""
        if path.startswith("kvctl ") and not parameter.expose_value and names[0] in shared:
            yield f"command {path} GLOBAL-OPTIONS"
            continue
        if parameter.required:
            yield f"command {path}{_REQUIRES}{max(names, key=len)}"
        if parameter.envvar:
            yield f"variable {parameter.envvar}"
        for name in names:
            yield f"command {path} {name}{value}"
            yield from (f"command {path} {name}={each}" for each in _choices(parameter))
            if parameter.multiple or parameter.nargs == -1:
                yield f"command {path} {name} REPEATED"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from _command(f"{path} {name}", command.get_command(context, name))


def _choices(parameter: click.Parameter) -> Sequence[str]:
    if isinstance(parameter, SettingOption) and (kind := parameter.setting.kind) in (LOG_LEVEL, LOG_FORMAT):
        return [kind.parse(each) for each in re.split(", | or ", kind.allowed)]
    return getattr(parameter.type, "choices", ())


def _settings() -> Iterator[str]:
    for name, cls in {"config": ServerConfig, "gateway-config": GatewaySettings}.items():
        for key in (*declared(cls), *cls.REMOVED):
            yield f"{name} {key}"
            yield f"variable {environment_variable(key)}"
    lists = (key for key, each in declared(GatewaySettings).items() if list in each.kind.toml_types)
    yield from (f"gateway-config {key} LIST" for key in lists)
    yield from (f"policy {key}" for key in declared(Policy))


def _chart() -> Iterator[str]:
    """The Helm chart's values, with their types and choices."""
    root = json.loads(CHART_SCHEMA.read_text())

    def values(path: str, schema: dict[str, Any]) -> Iterator[str]:
        if reference := schema.get("$ref"):
            schema = root
            for name in reference.split("/")[1:]:
                schema = schema[name]
        yield f"chart {path}"
        types = schema.get("type", [])
        yield from (f"chart {path} type={each}" for each in ([types] if isinstance(types, str) else types))
        yield from (f"chart {path}={each}" for each in schema.get("enum", ()))
        yield from (f"chart {path}{_REQUIRES}{each}" for each in schema.get("required", ()))
        if "else" in schema:  # the choices that apply unless a further key is set
            yield from values(path, schema["else"])
        others = {"*": schema.get("additionalProperties"), "[]": schema.get("items")}
        for name, each in (schema.get("properties", {}) | others).items():
            if isinstance(each, dict):
                yield from values(f"{path}.{name}", each)

    return values("values", root)


def _errors() -> Iterator[str]:
    yield f"exit-code kvraft SAFETY_VIOLATION {exit_codes.UNKNOWN_COMMAND}"  # its name in 0.1.0
    yield from (f"exit-code kvctl {each.name} {each.value}" for each in ExitCode)
    for name, value in vars(exit_codes).items():
        if isinstance(value, int):
            yield f"exit-code kvraft {name} {value}"
    for reason in Reason:
        yield f"reason {reason.name}"
        for detail in ("code", "applied", "number"):
            if value := getattr(reason, detail, None):
                yield f"reason {reason.name} {detail}={value}"


def _http() -> Iterator[str]:
    for each in routes():
        yield f"route {each.verb} {each.template} {each.method.name} body={each.body}:{each.response_body}"
    yield from (f"route gateway {path}" for path in (tickets.PATH, chat_module.PATH))
    for metric in (*NODE_METRICS, *GATEWAY_METRICS):
        yield f"metric {metric.name} {metric.kind.value}"
        yield from (f"metric {metric.name} label={label}" for label in metric.labels)


def _chat_module() -> Iterator[str]:
    """The exports of /v1/chat.js. `libraries/test_chat_api.py` compares their types."""
    (exported,) = re.findall(r"export\{([^{}]*)\};\s*$", chat_module.FILE.read_text())
    yield from (f"chat.js export {each.split()[-1]}" for each in exported.split(","))


def _literals() -> Iterator[str]:
    """Variables and paths that are in no table, found as string literals in the source."""
    for package in (kvraft, kvctl):
        root = Path(package.__file__).parent
        for file in root.rglob("*.py"):
            text = file.read_text()
            yield from (f"variable {each}" for each in re.findall(r'"(KVRAFT_[A-Z_]+)["{]', text))
            for server in {"gateway", "ops"} & set(file.relative_to(root).parts):
                paths = re.findall(r'"(/(?:[a-z]+z|metrics|debug/[a-z]+|openapi\.json|v1/socket))"', text)
                yield from (f"route {server} {each}" for each in paths)


def _types() -> Iterator[str]:
    """Enum values and exception hierarchies, which griffe does not compare."""
    exported = exports("client")
    for name, value in exported.items():
        if isinstance(value, enum.EnumType):
            yield from (f"enum {name}.{each.name} {each.value!r}" for each in value)
        elif isinstance(value, type) and issubclass(value, Exception):
            for base in value.__mro__[1:-2]:
                if base.__name__ in exported or base.__module__ == "builtins":
                    yield f"exception {name} is {base.__name__}"
