"""The kinds of entries in `result_table`, and how each can deviate from its proto declaration.

Several names are given as one string, separated by spaces. They are the names that the proto file uses.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field


@dataclass(frozen=True)
class Computed:
    """A field that is not a plain copy. `expression` reads it from `message`."""

    type: str
    expression: str


@dataclass(frozen=True)
class Entry:
    name: str
    source: str = ""
    """The proto declaration, without its package. Default: `name`, with `Response` for a final `Result`."""
    _: KW_ONLY
    omit: str = ""
    order: str = "..."
    """Fields or members in another order than the proto file's. `...` stands for all others."""
    doc: str = ""
    """Replaces the comment of the declaration, if that does not apply to Python."""
    docs: Mapping[str, str] = field(default_factory=dict)
    """The same for fields or members. It also describes those that the declaration lacks."""


@dataclass(frozen=True, kw_only=True)
class Result(Entry):
    """A frozen dataclass with the fields of a message, which its method `of` converts."""

    optional: str = ""
    """The fields that are None if they are not set."""
    public: str = ""
    """The fields that may be printed, although their names are those of secrets."""
    defaults_from: str = ""
    """The first field with a default, by its Python name. A field that is added after a release needs one."""
    compare_defaults: bool = True
    """Whether the fields with a default count for equality."""
    renamed: Mapping[str, str] = field(default_factory=dict)
    computed: Mapping[str, Computed] = field(default_factory=dict)
    """Each replaces the field of its name, or is appended."""
    kw_only: bool = False
    is_sent: bool = False
    """Whether the class has `to_message`. All of its fields must be scalars."""
    parameter: str = "message"
    """The name of the parameter of `of`, where a release has another."""


@dataclass(frozen=True, kw_only=True)
class Enum(Entry):
    """A `StrEnum` with the values of an enum, without their prefix. Its method `of` converts a number, and
    a table such as `GROUP_ROLE_NUMBERS` converts a member."""

    unknown: str | None = "UNKNOWN"
    """The member for any other number, which is added if necessary. With None, `of` raises KeyError."""
    zero: str | None = None
    """The member for the value `UNSPECIFIED`, which is added if necessary. With None, that is unknown."""
    upper_case: bool = False
    """Whether the strings equal the names. Otherwise they are in lower case, with hyphens."""


@dataclass(frozen=True, kw_only=True)
class Oneof(Entry):
    """A union of dataclasses for a message that consists of a oneof, and a function that converts it. The
    field `kind` of each class has the name of its case."""

    cases: Mapping[str, Result]
    unknown: Result
    """The class for any other case. It has no further fields."""
