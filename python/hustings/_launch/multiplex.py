"""Carries requests and tunnelled connections over the standard streams of one ``ssh``.

This file is sent to SSH hosts as text, so it imports only the standard library.
"""

from __future__ import annotations

import queue
import socket
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import IO

GREETING = b"\nhustings-agent\n"
"""Comes before the first frame, because the user's shell may print other lines."""
REQUEST, VALUE, BYTES, ERROR, OPEN, DATA, CLOSE, END = range(8)
_HEADER = struct.Struct(">BQQ")
"""The kind of a frame, the number of its request or connection, and its length."""
_PIECE_BYTES = 64 << 10


class Link:
    """One end. Its files are unbuffered, and any thread may send."""

    def __init__(self, reader: IO[bytes], writer: IO[bytes]) -> None:
        self._reader, self._writer, self._sending = reader, writer, threading.Lock()
        # The flow control of HTTP/2 bounds these, and a frozen node must not block the others.
        self._arrived: dict[int, queue.SimpleQueue[bytes]] = {}

    def send(self, kind: int, number: int, content: bytes = b"") -> None:
        """Send a frame. :meth:`receive` tells when the other end is gone."""
        self.write(_HEADER.pack(kind, number, len(content)) + content)

    def write(self, content: bytes) -> None:
        """Send bytes as they are."""
        rest = memoryview(content)
        with self._sending, suppress(OSError, ValueError):
            while rest:
                rest = rest[self._writer.write(rest) :]

    def receive(self) -> tuple[int, int, bytes] | None:
        """Return the next frame that belongs to no connection; ``None`` at the end."""
        with suppress(EOFError, OSError, ValueError):
            while True:
                kind, number, size = _HEADER.unpack(self._read(_HEADER.size))
                if kind >= END:
                    break
                content = self._read(size)
                if kind not in (DATA, CLOSE):
                    return kind, number, content
                if (arrived := self._arrived.get(number)) is not None:
                    arrived.put(content)
        for arrived in list(self._arrived.values()):
            arrived.put(b"")
        return None

    def _read(self, size: int) -> bytes:
        pieces = []
        while size:
            if not (piece := self._reader.read(min(size, _PIECE_BYTES))):
                raise EOFError
            pieces.append(piece)
            size -= len(piece)
        return b"".join(pieces)

    def carry(self, number: int, connect: Callable[[], socket.socket], to: str = "") -> None:
        """Relay a connection in the background. ``to``: the address that the other end dials."""
        arrived = self._arrived[number] = queue.SimpleQueue()

        def inward(connection: socket.socket) -> None:
            with suppress(OSError):
                while piece := arrived.get():
                    connection.sendall(piece)
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

        def outward() -> None:
            if to:
                self.send(OPEN, number, to.encode())
            with suppress(OSError), connect() as connection:
                connection.settimeout(None)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=inward, args=(connection,), daemon=True).start()
                while piece := connection.recv(_PIECE_BYTES):
                    self.send(DATA, number, piece)
            self._arrived.pop(number).put(b"")
            self.send(CLOSE, number)

        threading.Thread(target=outward, name="hustings-tunnel", daemon=True).start()


def dial(address: str, timeout: float) -> socket.socket:
    """Connect to ``HOST:PORT``."""
    host, _, port = address.rpartition(":")
    return socket.create_connection((host.strip("[]"), int(port)), timeout)
