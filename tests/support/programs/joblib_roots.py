"""The first example of joblib."""

from math import sqrt

import joblib

COUNT = 10


def main():
    with joblib.parallel_config(backend="loky", n_jobs=2):
        print(joblib.Parallel()(joblib.delayed(sqrt)(i**2) for i in range(COUNT)))


if __name__ == "__main__":
    main()
