"""Digests data by its value alone. Journals store these digests, so they never change."""

from __future__ import annotations

import marshal
from typing import Any

from ...._serialization import parts
from ...names import SCALARS
from . import digest
from .layout import array_parts

_WITHOUT_REFERENCES = 2
"""The version of ``marshal`` in which the identity of objects does not show."""


class ValueDigester(digest.Digester):
    """Neither the layout of arrays counts, nor which equal objects are the same one."""

    def of(self, value: Any) -> bytes:
        """Return the digest of a part. Flat containers are digested whole, which is much faster."""
        kind = type(value)
        if kind is dict and set(map(type, value)) <= {str} and _are_scalars(value.values()):
            value = sorted(value.items())
        elif kind not in SCALARS and not (kind in (list, tuple) and _are_scalars(value)):
            return super().of(value)
        return digest.hash_of(kind.__name__, [marshal.dumps(value, _WITHOUT_REFERENCES)])

    def _of_object(self, value: Any) -> bytes:
        if type(value) is parts.Ref:
            return self.of(parts.rebuild(value._body, list(value._views)))
        if isinstance(value, (set, frozenset)):
            return self.of((type(value), set(value)))
        contents = array_parts(value)
        return self._of_state(value) if contents is None else self.of(contents)

    def _of_state(self, value: Any) -> bytes:
        return super()._of_object(value)


def _are_scalars(values: Any) -> bool:
    return SCALARS.issuperset(map(type, values))
