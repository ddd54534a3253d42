"""The web service of a shop. README.md says how to run it."""

from uuid import NAMESPACE_URL, UUID, uuid5

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from tasks import Order, Receipt, Shipment, fulfil

import hustings as hs

app = FastAPI()
# With --preload this runs before the fork, and each worker connects again by itself.
# It does not wait, so the service also starts while the cluster is down.
cluster = hs.Cluster.connect(wait=False)


def id_of(reference: str) -> UUID:
    return uuid5(NAMESPACE_URL, f"orders/{reference}")


@app.post("/orders", status_code=202)
async def place(order: Order) -> None:
    # With this id, a customer who repeats the request makes no second order.
    future = await fulfil.options(task_id=id_of(order.reference)).submit_async(order)
    await future.accepted_async(timeout=10)


@app.post("/orders/{reference}/shipment", status_code=202)
async def ship(reference: str, shipment: Shipment) -> None:
    await cluster.signal_async(id_of(reference), "shipped", shipment, timeout=10)


@app.get("/orders/{reference}")
async def receipt(reference: str) -> Receipt:
    return await cluster.future(id_of(reference)).result_async(timeout=10)


@app.exception_handler(hs.HustingsError)
async def explain(request: Request, error: hs.HustingsError) -> JSONResponse:
    status = {hs.TaskNotFoundError: 404, hs.TaskIdConflictError: 409}.get(type(error), 503)
    return JSONResponse({"detail": str(error)}, status)
