"""Where the five servers are. ``python layout.py HOST`` prints the numbers of those on one host."""

import os
import socket
import sys

HOSTS = os.environ.get("HOSTS", "").replace(",", " ").split() or ["localhost"]
FIRST_PORT = int(os.environ.get("FIRST_PORT", "7400"))

# The hosts take turns, so that none of three has a majority of the servers.
PLACES = [HOSTS[i % len(HOSTS)] for i in range(5)]
ADDRESSES = [f"{host}:{FIRST_PORT + i}" for i, host in enumerate(PLACES)]
# Between computers, each process makes its own certificate from a copy of this folder.
TLS = None if HOSTS == ["localhost"] else os.path.join(os.path.dirname(__file__), "lab")

if __name__ == "__main__":
    here = sys.argv[1] if sys.argv[1:] else HOSTS[0] if len(HOSTS) == 1 else socket.gethostname()
    if here not in HOSTS:
        sys.exit(f"{here} is not in HOSTS={','.join(HOSTS)}; say which this is: ./start.sh HOST")
    if TLS is not None and not os.path.isdir(TLS):
        sys.exit("lab/ is missing; run `hustings certs init lab` once, and copy it to each host")
    print(*(i + 1 for i, host in enumerate(PLACES) if host == here))
