"""Three copies of a service, of which one runs a periodic job.

A copy is ``python one_of_three.py INDEX ADDRESS ADDRESS ADDRESS``. Without arguments this script
starts three, and kills the one that runs the job. For ``gunicorn -w 4``, see under_gunicorn.py.

Each new leader runs the job at once. If it must remember its last run, make it a schedule, as in
nightly_report.py.
"""

import socket
import subprocess
import sys
from pathlib import Path

import hustings as hs


def serve(index: int, addresses: list[str]) -> None:
    """Run one copy. With ``slots=0`` its node runs no tasks, and starts no other process."""
    name, listen = f"copy{index}", addresses[index]
    node = hs.Node(name, listen=listen, join=addresses, voters=3, slots=0, data_dir=Path(name))

    @node.on_elected
    def run_job(lead: hs.Leadership) -> None:
        while lead.held:
            # Store lead.token with what the job writes, and refuse smaller tokens there.
            print(f"copy {index} runs the job", flush=True)
            lead.wait_lost(timeout=60)

    node.start(wait=False)
    node.run_forever()  # or the service's own work, such as its web server, and then node.stop()


def free_address() -> str:
    """Return an address on this machine at which nothing listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


if __name__ == "__main__" and sys.argv[1:]:
    serve(int(sys.argv[1]), sys.argv[2:])
elif __name__ == "__main__":
    addresses = [free_address() for _ in range(3)]
    ours, theirs = socket.socketpair()
    commands = [[sys.executable, __file__, str(i), *addresses] for i in range(3)]
    copies = [subprocess.Popen(command, stdout=theirs.fileno()) for command in commands]
    try:
        with ours, theirs, ours.makefile() as lines:
            print(first := lines.readline(), end="")
            copies[int(first.split()[1])].kill()
            print("that copy is killed")
            print(lines.readline(), end="")
    finally:
        for copy in copies:
            copy.kill()
            copy.wait()
