"""A typed value as it travels. Logs store it, so later releases must read this form."""

from __future__ import annotations

from typing import Any

from ...errors import NotSerializableError

DATACLASS, MODEL, NAMED_TUPLE, ENUM, ZONED, OTHER, RESULT, PLAIN, JSON = range(9)
"""``OTHER`` is a value that pydantic converts, such as a URL. ``RESULT`` names a task. ``PLAIN`` is
a value of a subclass, in its plain form. ``JSON`` is data that its annotation converts."""
PRIVATE = "\0private"
"""The field that has those attributes of a record that are no fields."""


class Sent:
    """Its head is a list, whose end may be missing."""

    __slots__ = (
        "bases",
        "defaults",
        "detail",
        "fields",
        "head",
        "is_own",
        "kind",
        "name",
        "unsent",
        "unset",
    )

    def __init__(self, head: list[Any], fields: dict[str, Any]) -> None:
        if type(head) is not list or not all(type(name) is str for name in fields):
            raise ValueError('not a value of the codec "safe": a typed value')
        self.head, self.fields = head, fields
        self.is_own = False
        """Its sender checks it, so no class can have been renamed."""
        whole: list[Any] = [*head, *(-1, "", "", (), (), (), ())[len(head) :]]
        self.kind: int = whole[0]
        self.name = str(whole[1])
        """Of its class, without the module."""
        self.detail = str(whole[2])
        """The name of an enum's member, or the version of a record's class."""
        self.unset: list[str] = list(whole[3])
        """The fields that its constructor was not given."""
        self.defaults = set(self.unset).difference(whole[5])
        """Those of them that were not changed in place."""
        self.unsent: dict[str, str] = dict(whole[6])
        """Digests of the attributes that the receiver's constructor must make again."""
        self.bases: list[str] = list(whole[4])

    def is_record(self) -> bool:
        """Return True if it is an object with named fields."""
        return self.kind in (DATACLASS, MODEL, NAMED_TUPLE)


def name_of(cls: type) -> str:
    """Return the name of a class, without the arguments that pydantic adds."""
    return cls.__name__.partition("[")[0]


def misfit(text: str) -> NotSerializableError:
    """Return the error for a value that cannot be built. No retry helps with it."""
    error = NotSerializableError(text)
    vars(error)["_is_misfit"] = True
    return error


def is_misfit(error: BaseException) -> bool:
    """Return True for an error of ``misfit``."""
    return type(error) is NotSerializableError and "_is_misfit" in vars(error)
