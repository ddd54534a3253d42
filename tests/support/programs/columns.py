"""Several iterables, in chunks."""

from concurrent.futures import ProcessPoolExecutor


def volume(a, b, c):
    return a * b * c


def main():
    with ProcessPoolExecutor() as executor:
        print(list(executor.map(volume, range(1, 20), range(2, 21), range(3, 22), chunksize=4)))


if __name__ == "__main__":
    main()
