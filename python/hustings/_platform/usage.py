"""Measures processes and the machine for benchmarks."""

from __future__ import annotations

import contextlib
import os
import platform
import time
from pathlib import Path

import psutil

from . import IS_LINUX

_BUSY = ("user", "nice", "system", "irq", "softirq", "steal")
"""Neither idle nor waiting for a disk; what the host took away counts as used."""


def cpu_seconds(pid: int) -> float:
    """User and system time of a process so far; 0 once it is gone.

    >>> cpu_seconds(os.getpid()) > 0
    True
    """
    if not IS_LINUX:
        with contextlib.suppress(psutil.Error):
            return float(sum(psutil.Process(pid).cpu_times()[:2]))
        return 0.0
    # The clock that clock_getcpuclockid(3) gives, to the nanosecond: psutil has ticks of 10 ms.
    with contextlib.suppress(OSError):
        return time.clock_gettime(~pid << 3 | 2)
    return 0.0


def peak_rss_mib(pid: int) -> float:
    """The most memory that was resident in a process at once; 0 once it is gone. Other systems than
    Linux give the present amount.

    >>> peak_rss_mib(os.getpid()) > 1
    True
    """
    if not IS_LINUX:
        with contextlib.suppress(psutil.Error):
            return float(psutil.Process(pid).memory_info().rss / (1 << 20))
        return 0.0
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text("ascii", "replace").splitlines():
            if line.startswith("VmHWM:"):
                return int(line.split()[1]) / 1024
    return 0.0


def children(pid: int, *, recursive: bool = False) -> list[int]:
    """The processes that a process started and that are there still; with ``recursive`` also
    those that they started.

    >>> all(child > 0 for child in children(os.getpid()))
    True
    """
    with contextlib.suppress(psutil.Error):
        return [child.pid for child in psutil.Process(pid).children(recursive)]
    return []


class MachineTime:
    """The processor time of the whole machine since it was made.

    >>> 0 <= MachineTime().busy_cores(1.0) <= 2 * (os.cpu_count() or 1)
    True
    """

    def __init__(self) -> None:
        self._before = self._used()

    @staticmethod
    def _used() -> float:
        times = psutil.cpu_times()._asdict()
        return float(sum(times.get(kind, 0) for kind in _BUSY))

    def busy_cores(self, wall_s: float) -> float:
        """Cores in use on average over ``wall_s`` seconds, by anybody."""
        return (self._used() - self._before) / max(wall_s, 1e-3)


def describe_machine() -> dict[str, str | int | float]:
    """What the figures were measured on.

    >>> describe_machine()["cores"] >= 1
    True
    """
    model = platform.processor() or "unknown"
    with contextlib.suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                model = line.partition(":")[2].strip()
                break
    usable = len(os.sched_getaffinity(0)) if IS_LINUX else os.cpu_count()
    return {
        "processor": model,
        "cores": usable or 1,
        "memory_gib": round(psutil.virtual_memory().total / (1 << 30), 1),
        "system": f"{platform.system()} {platform.release()}",
        "python": platform.python_version(),
    }
