"""What type checkers know of tasks. ``mypy`` reads this file; nothing runs it."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from typing import TYPE_CHECKING, Any

import hustings as hs

if TYPE_CHECKING:
    from typing_extensions import assert_type


@hs.task
def square(x: int) -> int:
    return x * x


@hs.task(retries=2)
async def fetch(x: int) -> str:
    return str(x)


@hs.task
def count_up(x: int) -> Iterator[int]:
    yield from range(x)


@hs.task
async def count_down(x: int) -> AsyncGenerator[int, None]:
    yield x


def plain(x: int) -> str:
    return str(x)


class Shop:
    @hs.task
    def greet(self, name: str) -> bytes:
        return name.encode()

    @hs.task
    @classmethod
    def count(cls, first: int) -> int:
        return first

    @hs.task
    @staticmethod
    def add(a: int, b: int) -> int:
        return a + b


async def tasks() -> None:
    assert_type(square(3), int)
    assert_type(square.submit(3), hs.Future[int])
    assert_type(square.submit(3).result(), int)
    assert_type(list(square.map([1, 2])), list[int])
    assert_type(square.options(retries=3).submit(3), hs.Future[int])
    assert_type(await fetch(3), str)
    assert_type(fetch.submit(3), hs.Future[str])
    assert_type(await fetch.submit(x=3), str)
    assert_type(await fetch.options(priority=3).submit(3), str)
    assert_type([x async for x in fetch.map([1, 2])], list[str])
    assert_type(list(count_up.stream(3)), list[int])
    assert_type([x async for x in count_down.stream(3)], list[int])
    square.submit(square.submit(3))  # type: ignore[arg-type]
    square.submit("3")  # type: ignore[arg-type]
    square.submit()  # type: ignore[call-arg]
    fetch.submit("3")  # type: ignore[call-overload]


async def clusters(c: hs.Cluster) -> None:
    assert_type(c.submit("count_words", "a b"), hs.Future[Any])
    assert_type(list(c.map("count_words", ["a b"])), list[Any])
    assert_type(c.submit(plain, 3), hs.Future[str])
    assert_type(c.submit(square, 3), hs.Future[int])
    assert_type(c.submit(square, c.submit(square, 3)), hs.Future[int])
    assert_type(await c.submit(fetch, 3), str)
    assert_type(list(c.map(plain, [3])), list[str])
    assert_type(list(c.map(fetch, [3])), list[str])
    assert_type(c.options(retries=3).submit("count_words"), hs.Future[Any])
    assert_type(await c.options(retries=3).submit(fetch, 3), str)
    assert_type(list(c.options(retries=3).map(fetch, [3])), list[str])


def methods(c: hs.Cluster, shop: Shop) -> None:
    assert_type(shop.greet.submit("you").result(), bytes)
    assert_type(Shop.greet.submit(shop, "you").result(), bytes)
    assert_type(Shop.add.submit(3, 4).result(), int)
    # mypy cannot tell that Shop.count has its class already.
    assert_type(c.submit(Shop.count, 3).result(), int)
