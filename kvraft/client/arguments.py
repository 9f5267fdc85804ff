"""Arguments are checked where they are given, by the annotations that the caller sees.

`@checked` before a class does it for each of its public methods, and for the constructor of a dataclass: a
wrong type is a TypeError, a value that no message can hold a ValueError, both in words and before anything
is queued or sent. What is right but not in its plain form (a bytearray, UTF-8 bytes for text, an integer for
a boolean, a Decimal, the text of an enum, any iterable for a sequence) is turned into that. A new method or
field is covered by its annotation.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import logging
import math
import numbers
import operator
import re
import sys
import types
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from enum import Enum
from typing import Any, TypeVar, Union, cast, get_args, get_origin, get_type_hints

import kvraft.client
from kvraft.api import removed

ClassT = TypeVar("ClassT", bound=type)
FunctionT = TypeVar("FunctionT", bound=Callable[..., Any])
Rule = Callable[[Any, str], Any]
"""From a value and what it is called to the value in its plain form. Raises TypeError, ValueError."""
_Function = Callable[..., Any]

_INT64_MAX, _UINT64_MAX = 2**63 - 1, 2**64 - 1
_ANYTHING = frozenset({Any, object})
_PLAIN_MAX = 64


def checked(cls: ClassT) -> ClassT:
    """Returns the class, whose public methods check their arguments."""
    for name, member in list(vars(cls).items()):
        if name.startswith("_"):
            continue
        if inspect.isfunction(member):
            setattr(cls, name, _checking(member, skip_first=True))
        elif isinstance(member, staticmethod):
            setattr(cls, name, staticmethod(_checking(member.__func__, skip_first=False)))
        elif isinstance(member, classmethod):
            setattr(cls, name, classmethod(_checking(member.__func__, skip_first=True)))
    if dataclasses.is_dataclass(cls):
        init = vars(cls)["__init__"]
        setattr(cls, "__init__", _checking(init, skip_first=True, name=cls.__name__))  # noqa: B010
    return cls


def ignores_removed(function: FunctionT) -> FunctionT:
    """Makes a function accept and ignore `removed.PYTHON_KEYWORDS`. It logs the first use of each, because
    a warning would be an exception under `-W error`."""
    logged: set[str] = set()

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        for keyword in kwargs.keys() & removed.PYTHON_KEYWORDS:
            del kwargs[keyword]
            if keyword not in logged:
                logged.add(keyword)
                notice = removed.notice(f"{function.__qualname__}(): {keyword}")
                logging.getLogger("kvraft.client").warning(notice)
        return function(*args, **kwargs)

    if inspect.iscoroutinefunction(function):
        _mark_as_coroutine_function(call)
    return cast(FunctionT, call)


def check_number(name: str, value: float, least: float, most: float) -> None:
    """Raises ValueError unless a number lies between its ends; NaN does not."""
    if not least <= value <= most:
        raise ValueError(f"{name} is {value:,}: expected {least:,} to {most:,}")


def check_conversation(peer: str, group: str) -> None:
    """Raises ValueError unless exactly one is set."""
    if bool(peer) == bool(group):
        raise ValueError("name the conversation with exactly one of `peer` and `group`")


def conversation_fields(peer: str, group: str) -> dict[str, Any]:
    """Returns the field of a request that names a conversation. Raises ValueError."""
    check_conversation(peer, group)
    return {"peer_id": peer} if peer else {"group_id": group}


def _checking(function: _Function, *, skip_first: bool, name: str | None = None) -> _Function:
    """Returns the function behind a check. Its annotations are read at its first call, when all names are
    known."""
    name = name or function.__qualname__
    arguments: _Arguments | None = None
    skipped = int(skip_first)
    plain: set[tuple[type, ...]] = set()

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        nonlocal arguments
        if not kwargs and tuple(map(type, args)) in plain:
            return function(*args)
        if arguments is None:
            arguments = _Arguments(function, name, skipped)
        args = arguments.check_positional(args)
        if kwargs:
            arguments.check_named(kwargs)
        elif len(plain) < _PLAIN_MAX and arguments.are_plain(args):
            plain.add(tuple(map(type, args)))
        return function(*args, **kwargs)

    if inspect.iscoroutinefunction(function):
        _mark_as_coroutine_function(call)
    return call


def _mark_as_coroutine_function(function: _Function) -> None:
    """Marks a plain function as returning a coroutine, for `inspect` and `unittest.mock`. An `async def`
    wrapper would delay the check, and the copying of mutable arguments, until the coroutine runs."""
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(function)
    else:
        # In 3.11 the bytecode decides how a function runs; this flag only describes it.
        code = function.__code__
        function.__code__ = code.replace(co_flags=code.co_flags | inspect.CO_COROUTINE)


class _Arguments:
    """The rules for the arguments of one function."""

    __slots__ = ("_annotations", "_positional", "_rules", "_skipped")

    def __init__(self, function: _Function, name: str, skipped: int) -> None:
        hints = hints_of(function)
        parameters = list(inspect.signature(function).parameters.values())[skipped:]
        self._skipped = skipped
        self._annotations = [hints.get(parameter.name) for parameter in parameters]
        self._rules = {
            parameter.name: (
                _parameter_rule(hints.get(parameter.name, Any), parameter),
                f"{name}(): {parameter.name}",
                parameter.default,
            )
            for parameter in parameters
        }
        self._positional = [
            self._rules[parameter.name]
            for parameter in parameters
            if parameter.kind is parameter.POSITIONAL_OR_KEYWORD
        ]

    def check_positional(self, args: tuple[Any, ...]) -> tuple[Any, ...]:
        given = args[self._skipped :]
        if len(given) > len(self._positional):
            return args  # Python says it
        found = [
            value if value is default else rule(value, where)
            for value, (rule, where, default) in zip(given, self._positional, strict=False)
        ]
        return (*args[: self._skipped], *found)

    def check_named(self, kwargs: dict[str, Any]) -> None:
        for name, value in kwargs.items():
            known = self._rules.get(name)
            if known is not None and value is not known[2]:
                kwargs[name] = known[0](value, known[1])

    def are_plain(self, args: tuple[Any, ...]) -> bool:
        """Returns whether arguments of these very types need not be looked at again."""
        given = zip(args[self._skipped :], self._annotations, strict=False)
        return all(annotation is bytes and type(value) is bytes for value, annotation in given)


def _parameter_rule(annotation: Any, parameter: inspect.Parameter) -> Rule:
    """Returns the rule of the annotation, with a shortcut for the most frequent values."""
    rule = _rule(annotation)
    may_be_infinite = parameter.name == "wait_s"
    if parameter.name == "delta":
        return _signed_int

    def check(value: Any, where: str) -> Any:
        if type(value) is annotation and (annotation is bytes or (annotation is str and value.isascii())):
            return value
        if may_be_infinite and value == math.inf:
            return value
        return rule(value, where)

    return check


def hints_of(function: _Function) -> dict[str, Any]:
    """Returns the types of its parameters. That of the result may be one that only type checkers import. So
    may what the library exports: the modules of what is named are imported now."""
    of_parameters = {name: hint for name, hint in function.__annotations__.items() if name != "return"}
    named = set(re.findall(r"\w+", " ".join(map(str, of_parameters.values()))))
    names = dict(inspect.unwrap(function).__globals__)
    for name in named.intersection(kvraft.client.__all__) - names.keys():
        names[name] = getattr(kvraft.client, name)
    return get_type_hints(types.SimpleNamespace(__annotations__=of_parameters), names)


# --- rules ------------------------------------------------------------------------------------


def _wrong(where: str, value: object, wanted: str) -> TypeError:
    return TypeError(f"{where} is {_of_type(value)}: expected {wanted}")


def _of_type(value: object) -> str:
    if value is None:
        return "None"
    name = type(value).__name__
    return f"{'an' if name[0] in 'aeiou' else 'a'} {name}"


def _bytes(value: object, where: str) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    if isinstance(value, str):
        argument = where.rpartition(" ")[2]
        raise _wrong(where, value, f"bytes, such as {argument}.encode()")
    raise _wrong(where, value, "bytes")


def _str(value: object, where: str) -> str:
    if isinstance(value, bytes):
        value = value.decode(errors="surrogateescape")  # invalid UTF-8 then fails the check below
    if not isinstance(value, str):
        raise _wrong(where, value, "a str")
    if not value.isascii():
        try:
            value.encode()
        except UnicodeEncodeError as error:
            raise ValueError(
                f"{where} is not valid Unicode: lone surrogate at position {error.start}"
            ) from None
    return value


def _signed_int(value: object, where: str) -> int:
    return _int(value, where, -_INT64_MAX - 1, _INT64_MAX)


def _int(value: object, where: str, least: int = 0, most: int = _UINT64_MAX) -> int:
    if isinstance(value, bool):
        raise _wrong(where, value, "an int")
    try:
        number = operator.index(value)  # type: ignore[arg-type]
    except TypeError:
        raise _wrong(where, value, "an int") from None
    if not least <= number <= most:
        raise ValueError(f"{where} is {number}: expected {least} to {most}")
    return number


def _float(value: object, where: str) -> float:
    if isinstance(value, Decimal):
        value = float(value)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise _wrong(where, value, "a number")
    if not math.isfinite(value):
        raise ValueError(f"{where} is {value}: expected a finite number")
    return value


def _bool(value: object, where: str) -> bool:
    if not isinstance(value, int | numbers.Integral):
        raise _wrong(where, value, "True or False")
    return bool(value)


_RULES: dict[Any, Rule] = {bytes: _bytes, str: _str, int: _int, float: _float, bool: _bool}


def _rule(annotation: Any) -> Rule:
    """Returns the rule for what is annotated so."""
    if annotation in _RULES:
        return _RULES[annotation]
    origin, parts = get_origin(annotation), get_args(annotation)
    if annotation in _ANYTHING or isinstance(annotation, TypeVar):
        return lambda value, _: value
    if origin in (Union, types.UnionType):
        kinds = [part for part in parts if part is not type(None)]
        words = " or ".join(map(_words, kinds))
        kinds.sort(key=lambda kind: kind is not bytes)  # the rule for text would decode them
        rule = functools.partial(_one_of, tuple(map(_rule, kinds)), words)
        return functools.partial(_optional, rule) if len(kinds) < len(parts) else rule
    if origin is tuple and parts[1:] != (...,):
        return functools.partial(_row, tuple(map(_rule, parts)))
    if origin in (Sequence, tuple, list):
        return functools.partial(_sequence, _rule(parts[0]), _words(parts[0]))
    if origin is Mapping:
        return functools.partial(_mapping, _rule(parts[0]), _rule(parts[1]))
    if isinstance(annotation, type) and issubclass(annotation, Enum):
        return functools.partial(_enum, annotation)
    kind = origin or annotation
    return functools.partial(_instance, type(None) if kind is None else kind)


def _words(annotation: Any) -> str:
    """Describes an annotation's type in words."""
    parts = get_args(annotation)
    if get_origin(annotation) in (Union, types.UnionType):
        return " or ".join(map(_words, parts))
    if get_origin(annotation) is Callable:
        return "a function"
    if parts:
        return f"a sequence of {_words(parts[0])}"
    return "None" if annotation is type(None) else getattr(annotation, "__name__", str(annotation))


def _instance(kind: type, value: object, where: str) -> object:
    if not isinstance(value, kind):
        raise _wrong(where, value, _words(kind))
    return value


def _enum(kind: type[Enum], value: object, where: str) -> Enum:
    if isinstance(value, kind):
        return value
    choices = ", ".join(str(each) for each in kind)
    if not (issubclass(kind, str) and isinstance(value, str)):
        raise _wrong(where, value, f"a {kind.__name__} ({choices})")
    try:
        return kind(value)
    except ValueError:
        raise ValueError(f"{where} is {value!r}: expected a {kind.__name__} ({choices})") from None


def _sequence(rule: Rule, words: str, value: object, where: str) -> tuple[Any, ...]:
    if isinstance(value, str | bytes | bytearray | memoryview | Mapping) or not isinstance(value, Iterable):
        raise _wrong(where, value, f"a list of {words}")
    return tuple([rule(each, f"{where}[{position}]") for position, each in enumerate(value)])


def _mapping(key_rule: Rule, value_rule: Rule, value: object, where: str) -> dict[Any, Any]:
    if not isinstance(value, Mapping):
        raise _wrong(where, value, "a dict")
    return {
        key_rule(key, f"{where} key {key!r}"): value_rule(each, f"{where}[{key!r}]")
        for key, each in value.items()
    }


def _row(rules: tuple[Rule, ...], value: object, where: str) -> tuple[Any, ...]:
    if not isinstance(value, tuple | list) or len(value) != len(rules):
        raise _wrong(where, value, f"a tuple of {len(rules)}")
    return tuple(
        [
            rule(each, f"{where}[{position}]")
            for position, (rule, each) in enumerate(zip(rules, value, strict=True))
        ]
    )


def _one_of(rules: tuple[Rule, ...], words: str, value: object, where: str) -> object:
    """Returns the first of the alternatives that takes it."""
    refusals: list[TypeError] = []
    for rule in rules:
        try:
            return rule(value, where)
        except TypeError as error:
            refusals.append(error)
    raise refusals[0] if len(refusals) == 1 else _wrong(where, value, words)


def _optional(rule: Rule, value: object, where: str) -> object:
    return None if value is None else rule(value, where)
