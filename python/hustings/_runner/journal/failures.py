"""Finds the causes of an exception."""

from __future__ import annotations

from collections.abc import Container


def chain(error: BaseException | None, ends: Container[int] = ()) -> dict[int, BaseException]:
    """Return an exception and all that are chained to it or grouped in it, by their ``id``.

    Those with an ``id`` in ``ends`` are not followed further.
    """
    found: dict[int, BaseException] = {}
    ahead = [error]
    while ahead:
        error = ahead.pop()
        if isinstance(error, BaseException) and id(error) not in found:
            found[id(error)] = error
            if id(error) not in ends:
                grouped = getattr(error, "exceptions", ())
                ahead += [error.__cause__, error.__context__]
                ahead += grouped if isinstance(grouped, tuple) else ()
    return found
