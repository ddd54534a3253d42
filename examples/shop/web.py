"""The web service of a shop.

$ pip install fastapi gunicorn uvicorn-worker httpx 'psycopg[binary,pool]'
$ export DATABASE_URL=postgresql:///shop PAYMENTS_URL=http://127.0.0.1:8001
$ psql "$DATABASE_URL" --file schema.sql
$ uvicorn --port 8001 provider:app &
$ hustings up 3 --port 7400 --tasks tasks &
$ export HUSTINGS_CONNECT=127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402
$ gunicorn --preload --workers 2 --worker-class uvicorn_worker.UvicornWorker web:app
$ curl --json '{"reference": "A1", "cents": 1200}' localhost:8000/orders
"""

from uuid import NAMESPACE_URL, UUID, uuid5

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from tasks import Order, Receipt, Shipment, fulfil

import hustings as hs

app = FastAPI()
# With --preload this runs before the fork, and each worker connects again by itself.
cluster = hs.Cluster.connect()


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
