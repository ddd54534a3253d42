"""A web service that leaves its work to a cluster.

    $ pip install fastapi uvicorn pillow
    $ hustings up 3 --port 7400 --tasks tasks
    $ HUSTINGS_CONNECT=127.0.0.1:7400 uvicorn --workers 2 web:app
    $ curl --data-binary @photo.jpg 'localhost:8000/thumbnails?size=200'
    {"id":"01a20d0e-9ba7-71db-8fcc-362422b3a1e2"}
    $ curl -o small.png localhost:8000/thumbnails/01a20d0e-9ba7-71db-8fcc-362422b3a1e2

The id is all that anybody has to remember: each worker finds the task by it, also after a restart.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from uuid import UUID

from fastapi import FastAPI, HTTPException, Request, Response
from tasks import thumbnail

import hustings as hs


@asynccontextmanager
async def connect(app: FastAPI) -> AsyncIterator[None]:
    # Each worker of the server has a connection of its own, for as long as it lives.
    addresses = os.environ["HUSTINGS_CONNECT"].split(",")
    async with await hs.Cluster.connect_async(*addresses) as app.state.cluster:
        yield


app = FastAPI(lifespan=connect)


@app.post("/thumbnails", status_code=202)
async def begin(request: Request, size: int = 128) -> dict[str, str]:
    future = await request.app.state.cluster.submit_async(thumbnail, await request.body(), size)
    # From here on no crash of this process or of a node loses it.
    await future.accepted_async(timeout=10)
    return {"id": future.task_id}


@app.get("/thumbnails/{task_id}")
async def show(request: Request, task_id: UUID, wait: float = 10) -> Response:
    """The picture, or 202 if there is none after ``wait`` seconds."""
    try:
        picture = await asyncio.wait_for(request.app.state.cluster.future(task_id), wait)
    except hs.TaskNotFoundError:
        raise HTTPException(404, "no such thumbnail, or it is not kept any more") from None
    except hs.TaskError as error:
        raise HTTPException(500, str(error)) from error
    except asyncio.TimeoutError:
        return Response(status_code=202)
    except OSError as error:
        raise HTTPException(422, f"this is no picture: {error}") from error
    return Response(picture, media_type="image/png")
