"""Calls that a coroutine awaits."""

import asyncio
from concurrent.futures import ProcessPoolExecutor


def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


async def gather(executor):
    loop = asyncio.get_running_loop()
    calls = [loop.run_in_executor(executor, fibonacci, n) for n in (5, 10, 15)]
    return await asyncio.gather(*calls)


def main():
    with ProcessPoolExecutor() as executor:
        print(asyncio.run(gather(executor)))


if __name__ == "__main__":
    main()
