"""Pickles Arrow's arrays at their own size.

Arrow pickles each chunk and slice with the whole buffers that it looks into. Tables, batches and
chunked arrays pickle their arrays, so these are all that need help. Readers need only Arrow.
"""

from __future__ import annotations

import contextlib
import functools
import operator
import pickle
from collections.abc import Callable
from typing import Any

MODULE = "pyarrow.lib"
"""Without it in ``sys.modules`` there is no array."""
SPARE_BYTES = 256
SPARE_SHARE = 0.1
"""An array is copied if its buffers have more than both of these beyond its own bytes."""


def _refuse(share: Callable[[pickle.PickleBuffer], Any] | None, buffer: pickle.PickleBuffer) -> Any:
    if type(memoryview(buffer).obj).__module__ == MODULE:
        raise pickle.PicklingError("only our own pickler takes Arrow")
    return share is None or share(buffer)


refusing = functools.partial(functools.partial, _refuse)
"""Wraps the ``buffer_callback`` of a standard pickler, which then ends at a buffer of Arrow. It is
no Python function, since plain tasks pass here."""


class Reducer:
    """Reduces the arrays and buffers of one pickle."""

    def __init__(self, arrow: Any) -> None:
        self._arrow = arrow
        self.kinds = arrow.Array, arrow.Buffer
        self._buffers: dict[tuple[int, int], Any] = {}

    def reduce(self, value: Any) -> Any:
        """Like ``reducer_override``."""
        if isinstance(value, self._arrow.Buffer):
            # Chunks share dictionaries, but each has other Python objects for those buffers.
            first = self._buffers.setdefault((value.address, value.size), value)
            is_repeated = first is not value and value.size > SPARE_BYTES
            return (operator.getitem, ((first,), 0)) if is_repeated else NotImplemented
        with contextlib.suppress(self._arrow.ArrowException):  # a type that Arrow cannot copy
            if (own := self._trimmed(value)) is not None:
                return own.__reduce_ex__(5)
        return NotImplemented

    def _trimmed(self, array: Any) -> Any:
        """Return an equal array without the unused bytes; ``None`` if those are few."""
        held = array.get_total_buffer_size()
        if held <= SPARE_BYTES:
            return None
        plain = self._without_views(array.type)
        if plain == array.type:
            return self._arrow.concat_arrays([array]) if _is_wasteful(held, array.nbytes) else None
        # Views keep all texts of the array that they were cut or filtered from.
        own = self._arrow.concat_arrays([array]).cast(plain).cast(array.type)
        return own if _is_wasteful(held, own.get_total_buffer_size()) else None

    def _without_views(self, kind: Any) -> Any:
        """Return a type like ``kind`` whose texts, at any depth, are no views."""
        arrow = self._arrow
        if str(kind) in ("string_view", "binary_view"):
            return arrow.large_binary()
        fields = [kind.field(index) for index in range(kind.num_fields)]
        plain = [field.with_type(self._without_views(field.type)) for field in fields]
        if plain == fields:
            return kind
        if isinstance(kind, arrow.StructType):
            return arrow.struct(plain)
        if isinstance(kind, arrow.MapType):
            return arrow.map_(*plain[0].type, kind.keys_sorted)
        if isinstance(kind, arrow.FixedSizeListType):
            return arrow.list_(plain[0], kind.list_size)
        is_list = isinstance(kind, arrow.ListType | arrow.LargeListType)
        return arrow.large_list(plain[0]) if is_list else kind


def _is_wasteful(held: int, used: int) -> bool:
    return held - used > max(SPARE_BYTES, SPARE_SHARE * used)
