"""Tasks that fail in ways which are retried or not."""

from __future__ import annotations

import threading

import hustings as hs


class Busy(Exception):
    """Worth another attempt."""


class VeryBusy(Busy):
    """The same, by its base."""


class Gone(Busy):
    """Never worth one."""


KINDS = {kind.__name__: kind for kind in (Busy, VeryBusy, Gone, KeyError)}


@hs.task(retries=2, retry_on=(Busy, TimeoutError), no_retry_on=Gone)
def fail_as(kind: str) -> None:
    raise KINDS[kind](f"attempt {hs.get_context().attempt}")


@hs.task(retries=2, retry_on=ConnectionError)
def ask_again(wait: float | None, enough: int) -> int:
    """Its rule says nothing of ``Retry``, which is always heard."""
    attempt = hs.get_context().attempt
    if attempt < enough:
        raise hs.Retry(in_=wait, reason=f"not yet after {attempt}")
    return attempt


@hs.task
def ask_wrongly() -> None:
    raise hs.Retry(in_=-1)


@hs.task(retries=2)
def return_what_cannot_travel(path: str) -> object:
    """Each call leaves a mark."""
    with open(path, "a") as file:
        file.write("x")
    return threading.Lock()
