"""Follows code through the classes and modules that it reaches."""

from __future__ import annotations

from collections.abc import Iterator
from types import ModuleType
from typing import Any

from .names import LAZY_ANNOTATIONS

Owner = type | ModuleType


class Walk:
    """An attribute counts once some code names it, and may lead to code that names further ones.
    A subclass says what code it follows, and notes what that reads."""

    def __init__(self) -> None:
        self.words: set[str] = set()
        """Names by which the code may use an attribute."""
        self._owners: list[Owner] = []
        self._members: set[tuple[int, str]] = set()

    def _add_members(self) -> None:
        """Add the attributes that the code may use, until there are no new ones."""
        count = -1
        while count != len(self._members):
            count = len(self._members)
            self._follow_waiting()
            for owner in list(self._owners):
                for name, value in self._used_members(owner):
                    if (id(owner), name) not in self._members:
                        self._members.add((id(owner), name))
                        self._add_member(owner, name, value)

    def _follow_waiting(self) -> None:
        """Follow the code that was found and put off."""

    def _used_members(self, owner: Owner) -> Iterator[tuple[str, Any]]:
        raise NotImplementedError

    def _add_member(self, owner: Owner, name: str, value: Any) -> None:
        raise NotImplementedError


def members_of(owner: Owner) -> list[tuple[str, Any]]:
    """Return the attributes of a class or module, without the function that makes its annotations
    since Python 3.14. The closure of that function holds all attributes of a class."""
    return [(name, x) for name, x in list(vars(owner).items()) if name not in LAZY_ANNOTATIONS]


def place_of(owner: Owner) -> tuple[str, ...]:
    """Return the module of a class and its name there, or the name of a module."""
    if isinstance(owner, type):
        return owner.__module__, *owner.__qualname__.split(".")
    return (owner.__name__,)
