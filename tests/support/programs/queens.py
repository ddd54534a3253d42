"""A search that is split by its first move."""

from concurrent.futures import ProcessPoolExecutor
from functools import partial


def safe(placed, column):
    row = len(placed)
    return all(c != column and abs(c - column) != row - r for r, c in enumerate(placed))


def solutions(size, placed):
    if len(placed) == size:
        return 1
    return sum(solutions(size, (*placed, c)) for c in range(size) if safe(placed, c))


def main():
    with ProcessPoolExecutor() as executor:
        print(sum(executor.map(partial(solutions, 6), [(c,) for c in range(6)])))


if __name__ == "__main__":
    main()
