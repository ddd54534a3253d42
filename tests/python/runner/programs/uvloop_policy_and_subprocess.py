"""A task with concurrency= can start a program although its module has installed uvloop."""

import asyncio

import uvloop

import hustings as hs

asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())


@hs.task(concurrency=10)
async def convert():
    program = await asyncio.create_subprocess_exec("true")
    return await program.wait()


if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1):
        error = convert.submit().exception(timeout=40)
    assert error is None, f"starting a program raised {error!r}"
