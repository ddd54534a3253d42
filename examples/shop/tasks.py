"""The work of a shop: it charges each order at a payment provider, and stores it in PostgreSQL."""

import os
from collections.abc import AsyncIterator

import httpx
from psycopg_pool import AsyncConnectionPool
from pydantic import BaseModel, PositiveInt

import hustings as hs


class Order(BaseModel):
    reference: str
    cents: PositiveInt


class Receipt(BaseModel):
    payment: str
    order: Order


class Shipment(BaseModel):
    tracking: str


@hs.per_runner
async def database() -> AsyncIterator[AsyncConnectionPool]:
    async with AsyncConnectionPool(os.environ["DATABASE_URL"], open=False) as pool:
        yield pool


@hs.per_runner
async def payments() -> AsyncIterator[httpx.AsyncClient]:
    async with httpx.AsyncClient(base_url=os.environ["PAYMENTS_URL"], timeout=30) as client:
        yield client


async def charge(order: Order) -> Receipt:
    # An interrupted step runs again with the same key, so the provider charges once.
    headers = {"Idempotency-Key": hs.get_context().idempotency_key}
    answer = await (await payments()).post("/charges", json=order.model_dump(), headers=headers)
    return Receipt(payment=answer.raise_for_status().json()["id"], order=order)


async def store(receipt: Receipt, shipment: Shipment) -> None:
    async with (await database()).connection() as connection:
        await connection.execute(
            "INSERT INTO orders VALUES (%s, %s, %s) ON CONFLICT DO NOTHING",
            (receipt.order.reference, receipt.payment, shipment.tracking),
        )


@hs.task(retries=10)
async def notify(receipt: Receipt) -> None:
    print(f"Order {receipt.order.reference} is on its way.")


@hs.workflow(concurrency=100, retries=10, backoff=0.5, keep="1d")
async def fulfil(order: Order) -> Receipt:
    ctx = hs.get_context()
    receipt = await ctx.step(charge, order)
    shipment = await ctx.wait_for("shipped", type=Shipment)
    await ctx.step(store, receipt, shipment)
    await notify.submit(receipt)
    return receipt
