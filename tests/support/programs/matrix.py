"""Rows of a matrix, with a table that all calls read."""

from concurrent.futures import ProcessPoolExecutor

import numpy as np

TABLE = np.arange(40_000, dtype=float).reshape(200, 200)


def row_times_table(i):
    return TABLE[i] @ TABLE


def main():
    with ProcessPoolExecutor() as executor:
        rows = np.array(list(executor.map(row_times_table, range(0, 200, 40))))
    print(rows.shape, rows.sum(), np.allclose(rows, TABLE[::40] @ TABLE))


if __name__ == "__main__":
    main()
