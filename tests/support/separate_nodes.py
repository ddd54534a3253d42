"""A cluster whose nodes each have their own temporary folder under one path, as machines have."""

import contextlib
import os
import subprocess
import sys
import tempfile

import hustings as hs
from harness import eventually
from processes import free_ports

MOUNT = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none "$0" && exec "$@"']


def can_separate():
    """Whether this user may make mount namespaces."""
    command = [*MOUNT, tempfile.gettempdir(), "true"]
    with contextlib.suppress(OSError):
        return subprocess.run(command, capture_output=True).returncode == 0
    return False


@contextlib.contextmanager
def separate_nodes(folder, slots=2):
    """Two nodes that see an empty `folder`, where that is possible, and a connection to them."""
    first, second = (f"127.0.0.1:{port}" for port in free_ports(2))
    command = [*MOUNT, str(folder)] if can_separate() else []
    command += [sys.executable, "-m", "hustings", "node", "--allow-pickle", "--slots", str(slots)]
    environment = {**os.environ, "TMPDIR": str(folder), "PYTHONPATH": os.pathsep.join(sys.path)}
    with contextlib.ExitStack() as stack:
        for more in (["--listen", first, "--in-memory"], ["--listen", second, "--join", first]):
            node = subprocess.Popen([*command, *more], env=environment, stdout=subprocess.DEVNULL)
            stack.enter_context(node)
            stack.callback(node.kill)
        cluster = stack.enter_context(hs.Cluster.connect(first, allow_pickle=True, timeout=60))
        eventually(lambda: sum(member.alive for member in cluster.members()) == 2, 60)
        yield cluster
