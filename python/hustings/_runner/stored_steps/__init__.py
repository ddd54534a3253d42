"""The steps of plain tasks that were accepted at feature level 19 or below, and are still stored.

``calls`` identifies a call, ``matching`` finds its entry, and ``failures`` decides which exceptions
stay. ``attempt`` combines them for functions, and ``coroutines`` for ``await``.
"""
