"""The HTTP routes of the RPCs, from `http.yaml`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import unquote_to_bytes

import yaml
from google.protobuf import descriptor_pool
from google.protobuf.descriptor import MethodDescriptor

import kvraft.api.operations

RULES = Path(__file__).with_name("http.yaml")
VERBS = ("get", "put", "post", "delete", "patch")
_VARIABLE = re.compile(r"\{([a-z_.]+)(=\*\*)?\}")


@dataclass(frozen=True, slots=True)
class Route:
    """One of them."""

    verb: str
    """In capitals."""
    template: str
    """The path, with {variables}; {name=**} goes over slashes."""
    method: MethodDescriptor
    body: str
    """The field that the body is; "*": the whole request; empty: there is none."""
    response_body: str
    """The response field to return, or the whole response."""

    @property
    def variables(self) -> tuple[str, ...]:
        """The fields of the request that stand in the path."""
        return tuple(match[1] for match in _VARIABLE.finditer(self.template))

    @property
    def pattern(self) -> re.Pattern[str]:
        """The pattern of this route's percent-encoded paths."""
        parts, end = [], 0
        for match in _VARIABLE.finditer(self.template):
            parts += [re.escape(self.template[end : match.start()]), "(.+)" if match[2] else "([^/]+?)"]
            end = match.end()
        return re.compile("".join(parts) + re.escape(self.template[end:]))


@cache
def routes() -> Sequence[Route]:
    """Returns all of them, as they stand in the file."""
    kvraft.api.operations.contract()  # or its descriptors are not known
    find = descriptor_pool.Default().FindMethodByName
    loader = yaml.CSafeLoader if yaml.__with_libyaml__ else yaml.SafeLoader
    rules = yaml.load(RULES.read_text(), loader)["http"]["rules"]  # noqa: S506 - both loaders are safe
    return [_route(rule, find(rule["selector"])) for rule in rules]


def _route(rule: Mapping[str, Any], method: MethodDescriptor) -> Route:
    (verb,) = (verb for verb in VERBS if verb in rule)
    return Route(verb.upper(), rule[verb], method, rule.get("body", ""), rule.get("response_body", ""))


class Router:
    """Finds the route of a request."""

    def __init__(self) -> None:
        # What says more comes first: a path with fewer variables.
        ordered = sorted(routes(), key=lambda route: ("=**" in route.template, len(route.variables)))
        self._patterns = [(route.pattern, route) for route in ordered]
        self._by_verb = {
            verb: _Alternatives([route for route in ordered if route.verb == verb])
            for verb in {route.verb for route in ordered}
        }

    def find(self, verb: str, path: str) -> tuple[Route, dict[str, bytes]] | Sequence[str]:
        """Returns the route, and the variables of its path; or the verbs that there are for it, if any."""
        found = self._by_verb[verb].find(path) if verb in self._by_verb else None
        return found or [route.verb for pattern, route in self._patterns if pattern.fullmatch(path)]


class _Alternatives:
    """Matches a path against many routes with one regular expression. The first route that matches wins."""

    def __init__(self, ordered: Sequence[Route]) -> None:
        self._pattern = re.compile("|".join(f"{route.pattern.pattern}()" for route in ordered))
        self._routes: dict[int | None, tuple[Route, list[tuple[str, int]]]] = {}
        """By the number of the empty group at a route's end: the route, and the group of each variable."""
        group = 1
        for route in ordered:
            variables = [(name, number) for number, name in enumerate(route.variables, group)]
            group += len(variables) + 1
            self._routes[group - 1] = route, variables

    def find(self, path: str) -> tuple[Route, dict[str, bytes]] | None:
        if (match := self._pattern.fullmatch(path)) is None:
            return None
        route, variables = self._routes[match.lastindex]
        return route, {name: unquote_to_bytes(match[group].encode("latin-1")) for name, group in variables}
