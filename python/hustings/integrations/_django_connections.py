"""Recycles Django's database connections around attempts, as Django does around requests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

from asgiref.sync import sync_to_async
from django import db

from .._base.around import Work, around


def install() -> None:
    """Register the hooks."""
    around(_in_this_thread)
    around(_in_thread_of_queries)


def _in_this_thread(work: Work) -> Iterator[None]:
    _recycle(work)
    try:
        yield
    finally:
        if work.kind == "attempt":
            _recycle(work)


async def _in_thread_of_queries(work: Work) -> AsyncIterator[None]:
    if work.is_inline:
        yield
        return
    await sync_to_async(_recycle)(work)
    try:
        yield
    finally:
        if work.kind == "attempt":
            await sync_to_async(_recycle)(work)


def _recycle(work: Work) -> None:
    # The connections of a test hold its transaction, and Django allows no query in an event loop.
    if work.is_inline or asyncio._get_running_loop() is not None:
        return
    for connection in db.connections.all(initialized_only=True):
        if connection.connection is None or connection.in_atomic_block:
            continue
        if work.kind == "attempt":
            connection.close_if_unusable_or_obsolete()
        elif connection.autocommit and not _is_usable(connection):
            connection.close()


def _is_usable(connection: Any) -> bool:
    try:
        connection.connection.cursor().close()  # for SQLite, Django itself checks nothing
    except connection.Database.Error:
        return False
    return bool(connection.is_usable())
