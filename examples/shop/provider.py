"""A payment provider for trying the shop: ``uvicorn --port 8001 provider:app``."""

import asyncio
from typing import Annotated, Any

from fastapi import FastAPI, Header

app = FastAPI()
charges: dict[str, dict[str, Any]] = {}


@app.post("/charges")
async def charge(order: dict[str, Any], idempotency_key: Annotated[str, Header()]) -> Any:
    made = charges.setdefault(idempotency_key, {"id": f"pay-{len(charges)}", **order})
    await asyncio.sleep(1)
    return made


@app.get("/charges")
async def list_charges() -> Any:
    return list(charges.values())
