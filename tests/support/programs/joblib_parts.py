"""Several results of each call, taken apart."""

from math import modf

import joblib

HALVES = [i / 2 for i in range(6)]


def main():
    with joblib.parallel_config(backend="loky", n_jobs=2):
        pairs = joblib.Parallel()(joblib.delayed(modf)(x) for x in HALVES)
    print(*zip(*pairs, strict=True))


if __name__ == "__main__":
    main()
