"""An application with several releases. A file names the present one, so a deploy needs no
restart."""

import asyncio
import dataclasses
import logging
import os
from pathlib import Path

import hustings as hs


def has(change):
    return change in Path(os.environ["APP_FOLDER"], "changes").read_text().split()


def note(word, *_):
    with Path(os.environ["APP_FOLDER"], "ledger").open("a") as file:
        print(word, file=file)


@dataclasses.dataclass
class Receipt:
    id: str


def version_of_charge():
    def charge(data) -> Receipt if has("typed") else dict:
        note("charged")
        return {"id": "r1", "data": data}

    if has("async"):

        async def charge(data):
            return {}

    return charge


@hs.task
def pack(data) -> tuple[Receipt, bytes]:
    return Receipt("box"), data


@hs.task
def record(word):
    note(word)


@hs.task
def ship():
    if not has("repaired"):
        raise ConnectionError("no carrier")
    note("shipped")


def begin(ctx, items):
    logging.getLogger("app").warning("begins")
    data = items.pop()
    for name in ("first", "second"):
        if ctx.patched(name) if has("patched") else has(name):
            ctx.step(note, name)
    ctx.step(version_of_charge(), data)
    is_endless = has("endless")
    while is_endless:
        pass
    return pack.submit(data)


@hs.workflow
def order(items):
    ctx = hs.get_context()
    try:
        box, data = begin(ctx, items).result()
        ctx.step(note, box.id, data, has("argument"))
        ctx.wait_for("packed")
    except Exception:
        ctx.step(note, "refunded")
        raise
    finally:
        logging.getLogger("app").warning("ends")


@hs.workflow
async def order_async(items):
    ctx = hs.get_context()
    box, data = await begin(ctx, items)
    ctx.step(note, box.id, data, has("argument"))
    await asyncio.wait_for(ctx.wait_for("packed"), 3600)
    logging.getLogger("app").warning("ends")


@hs.workflow
def deliver(how):
    ctx = hs.get_context()
    ctx.step(note, "charged")
    try:
        deliver.submit("handler").result() if how == "nested" else ctx.step(ship)
    except ConnectionError as error:
        failure = error
        if how in ("handler", "nested"):
            record.submit("alerted").result()
    else:
        return record.submit("done").result()
    if how == "outside":
        ctx.step(note, "alerted")
    raise failure


@hs.workflow
def with_fallback():
    if ship.submit().exception():
        hs.get_context().step(note, "posted")


@hs.workflow
def await_receipt(first: Receipt, folder: Path = Path()) -> list[Receipt]:
    return [Receipt(first.id + folder.name), hs.get_context().wait_for("paid", type=Receipt)]


@hs.task(timeout=60, retries=2, memory=4e9)
def timeout_of_attempt():
    assert hs.get_context().timeout == 60
