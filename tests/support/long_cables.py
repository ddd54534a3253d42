"""Cables that are long: what goes through them arrives later, and some of it never.

    python long_cables.py MS JITTER_MS LOSS END END [END END ...]

Makes a network interface for each END, of which every two are the ends of one cable, says
``ready`` and carries frames until its standard input is closed. MS and JITTER_MS are one way; LOSS
is a share.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TAP, IFF_NO_PI = 0x0002, 0x1000
FRAME = 65_536
WAITING = 20_000
"""Frames in one cable at most; a real one loses what is too much as well."""


def make_end(name: str) -> int:
    """A network interface called ``name``; what is sent there is read from the descriptor."""
    end = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return end


class Way:
    """One direction of one cable; frames keep their order."""

    def __init__(self, source: int, target: int) -> None:
        self.source, self.target = source, target
        self.frames: deque[tuple[float, bytes]] = deque()

    def take(self, delay: float, jitter: float, loss: float) -> None:
        """Takes in what was sent."""
        while True:
            try:
                frame = os.read(self.source, FRAME)
            except (BlockingIOError, OSError):
                return
            if random.random() >= loss and len(self.frames) < WAITING:
                due = time.monotonic() + delay + random.random() * jitter
                last = self.frames[-1][0] if self.frames else 0.0
                self.frames.append((max(due, last), frame))

    def give(self) -> float | None:
        """Lets out what has arrived; when the next frame does."""
        while self.frames:
            due, frame = self.frames[0]
            if due > time.monotonic():
                return due
            self.frames.popleft()
            # An interface that is down is a cable that was pulled.
            with contextlib.suppress(OSError):
                os.write(self.target, frame)
        return None


def main() -> None:
    delay, jitter = float(sys.argv[1]) / 1e3, float(sys.argv[2]) / 1e3
    loss, names = float(sys.argv[3]), sys.argv[4:]
    ends = [make_end(name) for name in names]
    ways: dict[int, Way] = {}
    for near, far in zip(ends[::2], ends[1::2], strict=True):
        ways |= {near: Way(near, far), far: Way(far, near)}
    poll = select.epoll()
    for end in (*ends, sys.stdin.fileno()):
        poll.register(end, select.EPOLLIN)
    print("ready", flush=True)
    wait = -1.0
    while True:
        for end, _ in poll.poll(wait):
            if end not in ways:
                return
            ways[end].take(delay, jitter, loss)
        dues = [due for way in ways.values() if (due := way.give()) is not None]
        wait = max(0.0, min(dues) - time.monotonic()) if dues else -1.0


if __name__ == "__main__":
    main()
