"""A TCP proxy that accepts at once, and passes bytes on late or slowly."""

import asyncio
import contextlib
import threading

from processes import free_ports


class SlowLink:
    """Forwards ``address`` to ``target``. Like a large buffer, it takes all bytes at once."""

    def __init__(self, target, round_trip_s=0.0, bytes_per_s=float("inf")):
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.target, self.round_trip_s, self.bytes_per_s = target, round_trip_s, bytes_per_s
        self.bytes_sent = 0
        """To the target, over all connections."""
        self._is_ready, self._serving = threading.Event(), set()
        self._thread = threading.Thread(target=asyncio.run, args=(self._run(),), daemon=True)

    def __enter__(self):
        self._thread.start()
        assert self._is_ready.wait(30)
        return self

    def __exit__(self, *error):
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    async def _run(self):
        self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
        server = await asyncio.start_server(self._accept, *self.address.split(":"))
        self._is_ready.set()
        await self._stop.wait()
        server.close()

    def _accept(self, reader, writer):
        self._serving.add(asyncio.ensure_future(self._serve(reader, writer)))

    async def _serve(self, reader, writer):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection(*self.target.split(":"))
            with contextlib.closing(far_writer):
                pumps = self._pump(reader, far_writer, True), self._pump(far_reader, writer, False)
                await asyncio.gather(*pumps)

    async def _pump(self, reader, writer, is_up):
        def write(data):
            if not writer.is_closing():
                writer.write(data)
                self.bytes_sent += len(data) * is_up

        sent = 0.0
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 13):
                sent = max(sent, self._loop.time()) + max(1e-6, len(data) / self.bytes_per_s)
                self._loop.call_at(sent + self.round_trip_s / 2, write, data)
        await asyncio.sleep(max(0, sent - self._loop.time()) + self.round_trip_s / 2 + 1e-3)
        writer.close()
