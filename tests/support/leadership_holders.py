"""Three processes with a node each, which write down when they hold the leadership.

``python leadership_holders.py INDEX FOLDER ADDRESS...`` is one of them. All times are of
``time.monotonic``, which the processes of one machine share.
"""

from __future__ import annotations

import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import hustings as hs
from harness import eventually
from processes import free_ports

READ_EVERY_S = 0.002


@dataclass
class Held:
    """``lead.held`` was true from ``since`` to ``until`` at least."""

    token: int
    index: int
    since: float
    until: float


class Holders:
    def __init__(self, folder: Path) -> None:
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        self._folder = folder
        self._held: dict[tuple[int, int], Held] = {}
        (folder / "held").touch()
        self._log = (folder / "held").open()
        self._rest = ""
        self.processes = [self._start(index) for index in range(3)]

    def _start(self, index: int) -> subprocess.Popen[bytes]:
        with (self._folder / f"n{index}.log").open("a") as log:
            command = [sys.executable, __file__, str(index), str(self._folder), *self.addresses]
            return subprocess.Popen(command, stderr=log)

    def restart(self, index: int) -> None:
        self.processes[index].wait()
        self.processes[index] = self._start(index)

    def leaderships(self) -> list[Held]:
        """All so far, in the order of their beginnings."""
        *lines, self._rest = (self._rest + self._log.read()).split("\n")
        for token, index, before, after in map(str.split, lines):
            first = Held(int(token), int(index), float(after), float(before))
            self._held.setdefault((first.token, first.index), first).until = first.until
        return sorted(self._held.values(), key=lambda held: held.since)

    def wait_held(self, after: float) -> Held:
        """The leadership that is held later than ``after``, by a process that runs."""

        def held() -> Held | None:
            last = self.leaderships()[-1:]
            return last[0] if last and last[0].until > after else None

        return eventually(held, 60)

    def __enter__(self) -> Holders:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self._log.close()


def hold(index: int, folder: Path, addresses: list[str]) -> None:
    name = f"n{index}"
    options = {"listen": addresses[index], "join": addresses, "data_dir": folder / name}
    node = hs.Node(name, voters=3, slots=0, allow_faults=True, **options)

    @node.on_elected
    def write_down(lead: hs.Leadership) -> None:
        with (folder / "held").open("ab", buffering=0) as log:
            while (before := time.monotonic()) and lead.held:
                log.write(f"{lead.token} {index} {before} {time.monotonic()}\n".encode())
                time.sleep(READ_EVERY_S)

    node.start(wait=False).run_forever()


if __name__ == "__main__":
    hold(int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:])
