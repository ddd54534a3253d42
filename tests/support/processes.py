"""Nodes as a user types them: `hustings node ...` in processes of their own, to be killed and
started again."""

from __future__ import annotations

import atexit
import contextlib
import functools
import http.client
import itertools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

PATIENCE_S = 60.0
"""How long a process may take to say that it listens, and to end."""


_PORTS = range(10_000, 20_000)
"""Ports that no system, by default, gives to a program that asks for any port. So none is lost
while its node is down."""
_BLOCK = 500


@functools.cache
def _block() -> tuple[socket.socket, Iterator[int]]:
    """The ports of this process, in turn. The socket marks them as taken for test processes that
    run at the same time; ``tests/rust/places.rs`` does the same."""
    firsts = list(_PORTS[::_BLOCK])
    own = os.getpid() % len(firsts)
    for first in firsts[own:] + firsts[:own]:
        mark = socket.socket(type=socket.SOCK_DGRAM)
        try:
            mark.bind(("127.0.0.1", first))
        except OSError:
            mark.close()
            continue
        atexit.register(mark.close)
        return mark, itertools.cycle(range(first, first + _BLOCK))
    raise RuntimeError("more test processes than blocks of ports")


def free_ports(n: int) -> list[int]:
    """Free ports of loopback that no other test is given for a while."""
    free: list[int] = []
    for port in itertools.islice(_block()[1], _BLOCK):
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", port))
            free.append(port)
        if len(free) == n:
            return free
    raise RuntimeError(f"no {n} free ports from {_PORTS.start} on")


@dataclass
class Spec:
    """What all nodes of a group have in common."""

    folder: Path
    """Where data directories, logs and whatever tasks write go."""
    voters: int = 3
    workers: int = 0
    tasks: Sequence[str] = ()
    """Modules for ``--tasks``; the current folder of a node is ``cwd``."""
    disk: bool = True
    slots: int = 2
    profile: str = "lan"
    grace_s: float = 30.0
    cwd: Path = field(default_factory=lambda: Path(__file__).with_name("tasks"))
    environment: Mapping[str, str] = field(default_factory=dict)
    options: Sequence[str] = ()


class NodeProcess:
    """One node: the same command line each time it is started."""

    def __init__(
        self, spec: Spec, name: str, place: str, founders: Sequence[str], new_voter: bool = False
    ) -> None:
        self.spec = spec
        self.name = name
        self.place = place
        self.voter = new_voter or place in founders
        self.id = ""
        self.metrics_address: str | None = None
        self.starts = 0
        self.frozen = False
        self._process: subprocess.Popen[str] | None = None
        options = ["--name", name, "--listen", place, "--join", ",".join(founders), "--json"]
        options += ["--voters", str(len(founders))] if place in founders else []
        options += ["--voter"] if new_voter else []
        options += [part for module in spec.tasks for part in ("--tasks", module)]
        options += ["--slots", str(spec.slots), "--profile", spec.profile]
        options += ["--grace", str(spec.grace_s), *spec.options]
        if spec.disk and self.voter:
            options += ["--data-dir", str(self.data_dir)]
        elif self.voter:
            options += ["--in-memory"]
        self.command = [sys.executable, "-m", "hustings", "node", *options]

    @property
    def data_dir(self) -> Path:
        """Where its state is, in disk mode."""
        return self.spec.folder / self.name

    @property
    def log(self) -> Path:
        """What it said on stderr, over all its starts."""
        return self.spec.folder / f"{self.name}.log"

    @property
    def pid(self) -> int:
        """Its process; 0 while there is none."""
        return self._process.pid if self._process is not None else 0

    @property
    def alive(self) -> bool:
        """Whether its process runs or is frozen."""
        return self._process is not None and self._process.poll() is None

    def launch(self) -> None:
        """Starts the process; :meth:`await_ready` waits for it."""
        assert not self.alive, f"{self.name} runs already"
        environment = {**os.environ, **self.spec.environment, "BENCH_NODE": self.name}
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                cwd=self.spec.cwd,
                env=environment,
            )
        self.starts += 1
        self.frozen = False

    def await_ready(self) -> None:
        """Waits until it listens. Raises ``RuntimeError`` with its last words if it ends
        instead."""
        assert self._process is not None
        assert self._process.stdout is not None
        if not select.select([self._process.stdout], [], [], PATIENCE_S)[0]:
            raise RuntimeError(f"{self.name} did not listen after {PATIENCE_S} s")
        line = self._process.stdout.readline()
        if not line:
            code = self._process.wait(PATIENCE_S)
            raise RuntimeError(f"{self.name} ended with code {code}: {self.last_words()}")
        announced = json.loads(line)
        self.id = str(announced["id"])
        self.metrics_address = announced.get("metrics")

    def passes_readyz(self) -> bool:
        """Return True if ``/readyz`` answers 200. The node must run with ``--metrics``."""
        assert self.metrics_address is not None, f"{self.name} has no --metrics"
        connection = http.client.HTTPConnection(self.metrics_address, timeout=1.0)
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def start(self) -> None:
        """Starts it and waits until it listens."""
        self.launch()
        self.await_ready()

    def signal(self, number: int) -> None:
        """Sends a signal, if it is there to hear it."""
        if self.alive:
            os.kill(self.pid, number)

    def kill(self) -> None:
        """SIGKILL, and waits for the end."""
        self.signal(signal.SIGKILL)
        self.wait()

    def freeze(self) -> None:
        """SIGSTOP."""
        self.signal(signal.SIGSTOP)
        self.frozen = True

    def resume(self) -> None:
        """SIGCONT."""
        self.signal(signal.SIGCONT)
        self.frozen = False

    def terminate(self) -> None:
        """SIGTERM; returns at once."""
        self.signal(signal.SIGTERM)

    def wait(self, timeout: float = PATIENCE_S) -> int:
        """Waits for the end; returns the exit code, negative for a signal."""
        if self._process is None:
            return 0
        code = self._process.wait(timeout)
        if self._process.stdout is not None:
            self._process.stdout.close()
        return code

    def last_words(self) -> str:
        """The end of what it said."""
        with contextlib.suppress(OSError):
            return self.log.read_text(errors="replace")[-600:].strip()
        return "nothing"


class Group:
    """Founding voters and workers of one cluster, by name ``n1`` and so on; a context manager."""

    def __init__(self, spec: Spec) -> None:
        self.spec = spec
        spec.folder.mkdir(parents=True, exist_ok=True)
        count = spec.voters + spec.workers
        self.places = [f"127.0.0.1:{port}" for port in free_ports(count)]
        founders = self.places[: spec.voters]
        self.nodes = [
            NodeProcess(spec, f"n{i + 1}", place, founders) for i, place in enumerate(self.places)
        ]
        self._numbers = itertools.count(count + 1)

    @property
    def voters(self) -> list[NodeProcess]:
        """The founders, or the voters that replaced them."""
        return [node for node in self.nodes if node.voter]

    def add_voter(self) -> NodeProcess:
        """Add a voter with a new name, address and data directory, without starting it."""
        place = f"127.0.0.1:{free_ports(1)[0]}"
        join = [node.place for node in self.voters]
        node = NodeProcess(self.spec, f"n{next(self._numbers)}", place, join, new_voter=True)
        self.nodes.append(node)
        self.places.append(place)
        return node

    def discard(self, gone: NodeProcess) -> None:
        """Drop a stopped node. From their next start, the others join the remaining voters."""
        self.nodes.remove(gone)
        self.places.remove(gone.place)
        for node in self.nodes:
            # A founder must always be given the same list of founders.
            if "--voters" not in node.command:
                join = ",".join(voter.place for voter in self.voters if voter is not node)
                node.command[node.command.index("--join") + 1] = join

    def __iter__(self) -> Iterator[NodeProcess]:
        return iter(self.nodes)

    def __getitem__(self, name: str) -> NodeProcess:
        return next(node for node in self.nodes if node.name == name)

    def start(self, nodes: Sequence[NodeProcess] | None = None) -> None:
        """Starts these (or all) side by side and waits until they listen."""
        chosen = self.nodes if nodes is None else nodes
        for node in chosen:
            node.launch()
        for node in chosen:
            node.await_ready()

    def kill(self, nodes: Sequence[NodeProcess] | None = None) -> None:
        """SIGKILL of these (or all) at once: no signal waits for the end of another's process."""
        chosen = self.nodes if nodes is None else nodes
        for node in chosen:
            node.signal(signal.SIGKILL)
        for node in chosen:
            node.wait()

    def __enter__(self) -> Group:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        self.kill()


def descendants(pid: int) -> list[int]:
    """The children of a process, theirs and so on."""
    parents: dict[int, int] = {}
    for entry in os.listdir("/proc"):
        if entry.isdigit():
            with contextlib.suppress(OSError, IndexError, ValueError):
                fields = Path(f"/proc/{entry}/stat").read_text().rpartition(")")[2].split()
                parents[int(entry)] = int(fields[1])
    found = [pid]
    for one in found:
        found += [child for child, parent in parents.items() if parent == one]
    return found[1:]


def rss_mib(pid: int, *, with_shared: bool = True) -> float:
    """Resident memory of a process. The shared part is mapped files, mostly the libraries."""
    resident, shared = map(int, Path(f"/proc/{pid}/statm").read_text().split()[1:3])
    return (resident if with_shared else resident - shared) * os.sysconf("SC_PAGE_SIZE") / 2**20


def port_is_free(place: str) -> bool:
    """Whether somebody could listen there now, as a node does."""
    host, _, port = place.rpartition(":")
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, int(port)))
            probe.listen()
        except OSError:
            return False
    return True


def wait_until(
    what: str, look: object, timeout: float = PATIENCE_S, every_s: float = 0.02
) -> object:
    """The first true value of ``look()``. Raises ``TimeoutError``."""
    assert callable(look)
    end = time.monotonic() + timeout
    while True:
        seen = look()
        if seen:
            return seen
        if time.monotonic() > end:
            raise TimeoutError(f"waited {timeout:.0f} s for {what}")
        time.sleep(every_s)
