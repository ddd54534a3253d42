"""Recycles Django's database connections around attempts, as Django does around requests."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncIterator, Iterator
from typing import Any

from asgiref.sync import sync_to_async
from django import db
from django.db.backends.signals import connection_created

from .._base.around import Work, around

_opened: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
"""The connections of all threads, by their ids."""
_coroutines = 0
"""The running async attempts, which share the connections of one thread."""


def install() -> None:
    """Register the hooks."""
    connection_created.connect(_note_opened)
    around(_in_this_thread)
    around(_in_thread_of_queries)


def _note_opened(connection: Any, **_: object) -> None:
    _opened[id(connection)] = connection


def _in_this_thread(work: Work) -> Iterator[None]:
    if work.is_inline:  # the connections of a test hold its transaction
        yield
        return
    _request_health_checks()
    _recycle(is_unused=work.kind == "attempt")
    try:
        yield
    finally:
        if work.kind == "attempt":
            _recycle(is_unused=True)


async def _in_thread_of_queries(work: Work) -> AsyncIterator[None]:
    global _coroutines
    if work.is_inline or work.kind == "step":
        yield
        return
    _coroutines += 1
    try:
        if _coroutines == 1:
            await sync_to_async(_recycle)(is_unused=True)
        yield
    finally:
        _coroutines -= 1
        if not _coroutines:
            await sync_to_async(_recycle)(is_unused=True)


def _request_health_checks() -> None:
    """Only its own thread may touch a connection, so Django checks it there at its next use."""
    for connection in filter(None, (ref() for ref in _opened.valuerefs())):
        if connection.autocommit and not connection.in_atomic_block:
            connection.health_check_enabled, connection.health_check_done = True, False


def _recycle(*, is_unused: bool) -> None:
    if asyncio._get_running_loop() is not None:  # Django allows no query there
        return
    for connection in db.connections.all(initialized_only=True):
        if connection.connection is None or connection.in_atomic_block:
            continue
        if is_unused:
            connection.close_if_unusable_or_obsolete()
        elif connection.autocommit and not _is_open(connection):
            connection.close()


def _is_open(connection: Any) -> bool:
    try:
        connection.connection.cursor().close()  # for SQLite, Django itself checks nothing
    except connection.Database.Error:
        return False
    return True
