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


def charge_with_key(cents):
    note(f"{cents}:{hs.get_context().idempotency_key}")
    if cents != 1 and not has("repaired"):
        raise TimeoutError("the answer was lost")


def charge_fee():
    charge_with_key(1)


@hs.workflow
def pay(times):
    ctx = hs.get_context()
    ctx.step(note, "reserved")
    for name in ("fee", "tax"):
        if has(name) and ctx.patched(name):
            ctx.step(charge_fee)
    for _ in range(times):
        if has("renamed") or (has("exchanged") and ctx.patched("exchanged")):
            ctx.step(charge_fee)
        elif has("child"):
            charge_as_child.submit().result()
        else:
            is_dearer = has("dearer") or (has("price") and ctx.patched("price"))
            ctx.step(charge_with_key, 600 if is_dearer else 500)


@hs.task
def charge_as_child():
    charge_with_key(500)


@hs.workflow
def pay_by_child(name):
    child = charge_as_child.options(task_id=name).submit()
    hs.get_context().step(note, child.task_id)
    child.result()


@hs.workflow
async def pay_at_once(times):
    ctx = hs.get_context()
    if has("fee") and ctx.patched("fee"):
        ctx.step(charge_fee)
    steps = [ctx.step(asyncio.to_thread, charge_with_key, 500) for _ in range(times)]
    for end in await asyncio.gather(*steps, return_exceptions=True):
        if end is not None:
            raise end


@hs.task
def dispatch():
    ship.submit().result()


@hs.workflow
def refund_and_fail(is_nested):
    try:
        (dispatch if is_nested else ship).submit().result()
    except ConnectionError:
        hs.get_context().step(note, "refunded")
        raise
