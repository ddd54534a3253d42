"""Finds the node that a user means by a name, an id, an address or an object."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from numbers import Number
from typing import Protocol, TypeAlias, TypeVar

from .._base.texts import TextExpectedError
from ..errors import ConfigError, did_you_mean
from ..history.members import Leader, Member


class OwnNode(Protocol):
    """A node that this process has started."""

    @property
    def name(self) -> str:
        """Its name in the cluster."""

    @property
    def id(self) -> str:
        """Its id."""

    @property
    def address(self) -> str | None:
        """Where the other nodes reach it."""


AnyNode: TypeAlias = "OwnNode | Leader | Member | str"
N = TypeVar("N", bound="OwnNode | Member")


def find(node: AnyNode, among: Sequence[N]) -> N | None:
    """Return the first matching node, or ``None``."""
    return next(iter(_matches(node, among)), None)


def resolve(node: AnyNode, among: Sequence[N]) -> N:
    """Return the first matching node. Raises ``ConfigError`` if there is none."""
    found = find(node, among)
    if found is None:
        raise unknown_node(_text_of(node), (x.name for x in among))
    return found


def resolve_member(node: AnyNode, members: Sequence[Member]) -> Member:
    """Like ``resolve``, but refuse a name or address that several members have, as a dead member
    and its successor may."""
    if len(found := _matches(node, members)) > 1:
        listed = ", ".join(f"{m.id} ({'alive' if m.alive else 'gone'})" for m in found)
        raise ConfigError(
            f"node={_text_of(node)!r}: {len(found)} members go by it, give an id: {listed}"
        )
    return resolve(node, members)


def _matches(node: AnyNode, among: Sequence[N]) -> list[N]:
    wanted = _text_of(node)
    return [x for x in among if wanted in (x.name, x.id, x.address)]


def _text_of(node: AnyNode) -> str:
    if isinstance(node, Number):
        raise TextExpectedError(f'node={node!r}: give a node, or its name as text, such as "n1"')
    return node if isinstance(node, str) else node.name


def unknown_node(wanted: str, known: Iterable[str]) -> ConfigError:
    """Return the exception for an unknown node."""
    names = sorted(known)
    if not names:
        return ConfigError(f"node={wanted!r}: no node has joined the cluster yet; try again soon")
    return ConfigError(
        f"node={wanted!r}: no such node{did_you_mean(wanted, names)}; they are {', '.join(names)}"
    )
