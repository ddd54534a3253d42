"""A cached helper that calls itself."""

import functools
from concurrent.futures import ProcessPoolExecutor


@functools.cache
def length(n):
    return 1 if n == 1 else 1 + length(n // 2 if n % 2 == 0 else 3 * n + 1)


def longest(span):
    return max((length(n), n) for n in range(*span))


def main():
    spans = [(1, 100), (100, 200), (200, 300)]
    with ProcessPoolExecutor() as executor:
        print(max(executor.map(longest, spans)), length.cache_info().hits)


if __name__ == "__main__":
    main()
