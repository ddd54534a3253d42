"""Makes voters slow: their processors by signals, their links by proxies, their disks by strace."""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import signal
import threading
import time
from collections.abc import Iterable
from pathlib import Path

LIST_EVERY_S = 2


def family(pid: int) -> list[int]:
    """A process and its descendants."""
    found = [pid]
    with contextlib.suppress(OSError):
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            found += [one for child in path.read_text().split() for one in family(int(child))]
    return found


def send(pids: Iterable[int], number: int) -> None:
    """Send a signal to those that still exist."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def throttle(pid: int, turn: int | None, times: tuple[float, float], calm: threading.Event) -> None:
    """Let a process and its children run for a part of each period, until ``calm``.

    The turns 0, 1 and 2 are a third of the period apart. Without a turn, the phase drifts."""
    run, period = times
    phase = random.uniform(0, period) if turn is None else turn * period / 3
    period *= random.uniform(0.98, 1.02) if turn is None else 1
    pids, listed = [pid], 0.0
    while not calm.is_set():
        if time.monotonic() > listed + LIST_EVERY_S:
            pids, listed = family(pid), time.monotonic()
        time.sleep(run)
        send(pids, signal.SIGSTOP)
        time.sleep((phase - time.monotonic()) % period)
        send(pids, signal.SIGCONT)


def slow_syncs(seconds: float) -> list[str]:
    """The words before a command that make each of its syncs take so much longer."""
    inject = f"inject=fsync,fdatasync:delay_exit={round(seconds * 1e6)}"
    options = ["-fqq", "--seccomp-bpf", "-o", os.devnull, "-e", "trace=fsync,fdatasync"]
    return ["strace", *options, "-e", inject]


async def proxies(routes: dict[int, int], round_trip: float) -> None:
    """Accept at each first port at once, and pass the bytes to and from the second one late."""
    loop, serving = asyncio.get_running_loop(), set()

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def write(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                loop.call_later(round_trip / 2, write, data)
        loop.call_later(round_trip / 2 + 1e-3, writer.close)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        serving.add(asyncio.current_task())  # the loop holds tasks only weakly
        port = routes[writer.get_extra_info("sockname")[1]]
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            writer.close()
            return
        await asyncio.gather(pump(reader, far_writer), pump(far_reader, writer))

    servers = [await asyncio.start_server(serve, "127.0.0.1", port) for port in routes]
    await asyncio.gather(*(server.serve_forever() for server in servers))
