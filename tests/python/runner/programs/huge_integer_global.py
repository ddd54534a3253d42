"""A task may use a global integer of many thousand digits."""

import hustings as hs

PRIME = 2**19937 - 1


def remainder(n):
    return PRIME % n


if __name__ == "__main__":
    with hs.Cluster.local(1) as cluster:
        assert cluster.submit(remainder, 1000).result(timeout=40) == remainder(1000)
