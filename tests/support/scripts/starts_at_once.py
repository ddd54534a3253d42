"""A script that has the usual guard, and connects before it."""

import sys

import hustings as hs

print("once", flush=True)
cluster = hs.Cluster.connect(sys.argv[1], allow_pickle=True)


def double(x):
    return 2 * x


if __name__ == "__main__":
    print(cluster.submit(double, 4).result(60))
    cluster.close()
