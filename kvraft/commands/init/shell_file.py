"""Finds where a shell file sets a variable, without running the file."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum

_SUBSTITUTION = r"\$\((?:[^()]|\([^()]*\))*+\)"
_WORD_PARTS = (
    r"\$'(?:\\.|[^'\\])*+'",
    r"'[^']*'",
    rf'"(?:\\.|{_SUBSTITUTION}|[^"\\])*+"',
    r"`[^`]*`",
    _SUBSTITUTION,
    r"\$\{[^{}]*\}",
    r"\\[^\n]",
    r"[<>]&",
    r"[^\s;&|()\\]",
)
_TOKEN = re.compile(
    r"(?P<ignored>\#[^\n]*|<<-?[ \t]*['\"\\]?(?P<marker>\w[\w.-]*+).*?\n\t*(?P=marker)$|\\\n)"
    r"|(?P<operator>&&|\|\||\([ \t]*\)|[\n;&|()])"
    rf"|(?P<word>(?:{'|'.join(_WORD_PARTS)})++)",
    re.DOTALL | re.MULTILINE,
)
"""Comments, here-documents and line continuations are ignored."""
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*\+?=")
_DECLARATIONS = ("export", "declare", "typeset", "readonly")
_DECLARED = re.compile(r"-[\w-]+\Z|[A-Za-z_]\w*(?:\+?=|\Z)|\d*[<>]")
"""An option, a variable or a redirection."""
_OPENING, _CLOSING = ("if", "case", "for", "while", "until"), ("fi", "esac", "done")
_KEYWORDS = (*_OPENING, *_CLOSING, "then", "elif", "else", "do", "!", "{", "}")


class Reach(IntEnum):
    """When sourcing the file runs a command."""

    ALWAYS = 0
    CONDITIONALLY = 1
    NEVER = 2
    """It is in a subshell, or in a function that the file does not call."""


@dataclass(frozen=True)
class Assignment:
    """The value of an assignment, as written."""

    start: int
    value: str
    reach: Reach
    is_whole: bool
    """False if it appends, or if the shell would cut the intended value at a space."""


@dataclass(frozen=True)
class _Command:
    words: list[re.Match[str]]
    function: str | None
    """The outermost function that contains it; empty in a subshell."""
    is_conditional: bool


@dataclass(frozen=True)
class _Bracket:
    function: str | None
    """The function whose body it opens; empty for a subshell."""
    is_conditional: bool


def assignments(text: str, name: str) -> list[Assignment]:
    """Returns a variable's assignments, except those in aliases and those for a single command."""
    commands = list(_commands(text))
    called = {each.words[0][0] for each in commands if each.function is None}
    found = []
    for command in commands:
        words = [each[0] for each in command.words]
        is_declaration = words[0] in _DECLARATIONS
        is_valid = all(map(_DECLARED.match if is_declaration else _ASSIGNMENT.match, words))
        if command.function is not None and command.function not in called:
            reach = Reach.NEVER
        else:
            reach = Reach.CONDITIONALLY if command.is_conditional else Reach.ALWAYS
        for word in command.words:
            target, sign, value = word[0].partition("=")
            is_cut = value.endswith(",") and word is command.words[0]
            if sign and target.removesuffix("+") == name and (is_valid or is_declaration or is_cut):
                found.append(Assignment(word.end() - len(value), value, reach, is_valid and target == name))
    return found


def _commands(text: str) -> Iterator[_Command]:
    """Yields the simple commands."""
    words: list[re.Match[str]] = []
    enclosing: list[_Bracket] = []
    defined: str | None = None  # the function whose body begins at the next bracket
    open_conditions, follows_test = 0, False
    for token in _TOKEN.finditer(text + "\n"):
        if len(words) == 2 and words[0][0] == "function":
            defined, words = words[1][0], []
        if token["ignored"]:
            continue
        if token["word"] and (words or token[0] not in _KEYWORDS):
            words.append(token)
            continue
        if token[0][0] == "(" and token[0] != "(":
            defined, words = words[0][0] if words else defined, []
        elif words:
            function = next((each.function for each in enclosing if each.function is not None), None)
            follows_test |= any(each.is_conditional for each in enclosing)
            yield _Command(words, function, is_conditional=follows_test or open_conditions > 0)
            words, follows_test = [], False
        follows_test |= token[0] in ("&&", "||")
        open_conditions += (token[0] in _OPENING) - (token[0] in _CLOSING)
        if token[0] in ("(", "{"):
            enclosing.append(_Bracket("" if token[0] == "(" else defined, follows_test))
            defined = None
        elif enclosing and token[0] == (")" if enclosing[-1].function == "" else "}"):
            enclosing.pop()
