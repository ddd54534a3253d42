"""All that differs between operating systems. ``docs/platforms.md`` has the table of features.

Linux has its own implementation of several functions, and macOS uses portable ones. The native
module names the system, so that HUSTINGS_PLATFORM can select those of another one under Linux.
"""

from .. import _core

IS_LINUX = _core.SYSTEM == "linux"
HAS_PROCESSES = _core.SYSTEM != "windows"
"""Whether nodes and runners can have processes of their own."""
NEEDED_PACKAGES = ("cloudpickle", "tqdm") if IS_LINUX else ("cloudpickle", "tqdm", "psutil")
"""The dependencies that SSH hosts get. On Linux, nodes and runners do not import psutil."""
OS_FOLDERS = ("/proc/", "/sys/", "/usr/lib/", "/usr/share/")
"""They hold no data of users."""
LOCAL_ONLY = "HUSTINGS_LOCAL_ONLY"
"""Marks the nodes of a ``Cluster.local`` on Windows. No other node would run what they refuse."""


def require_processes(what: str, instead: str = "") -> None:
    """Raise ``PlatformError`` on Windows. ``instead`` is a remedy that needs no WSL."""
    if not HAS_PROCESSES:
        from ..errors import PlatformError

        raise PlatformError(
            f"{what} is not available on Windows, where nodes and tasks run only in the script's "
            f"own process; {instead + ', or ' if instead else ''}run hustings in WSL"
        )
