"""Digests data by its value alone. Journals store these digests, so they never change."""

from __future__ import annotations

import marshal
from typing import Any

from ...kinds import are_scalars, is_ref
from ...names import SCALARS
from ..hashing import WITHOUT_REFERENCES, hash_of
from ..structure import Digester
from .layout import array_parts


class ValueDigester(Digester):
    """Neither the layout of arrays counts, nor which equal objects are the same one."""

    def of(self, value: Any) -> bytes:
        """Return the digest of a part. Flat containers are digested whole, which is much faster."""
        kind = type(value)
        if kind is dict and set(map(type, value)) <= {str} and are_scalars(value.values()):
            value = sorted(value.items())
        elif kind not in SCALARS and not (kind in (list, tuple) and are_scalars(value)):
            return super().of(value)
        return hash_of(kind.__name__, [marshal.dumps(value, WITHOUT_REFERENCES)])

    def _of_object(self, value: Any) -> bytes:
        if is_ref(value):
            return self.of(value._load())
        if isinstance(value, (set, frozenset)):
            return self.of((type(value), set(value)))
        contents = array_parts(value)
        return self._of_state(value) if contents is None else self.of(contents)

    def _of_state(self, value: Any) -> bytes:
        return super()._of_object(value)
