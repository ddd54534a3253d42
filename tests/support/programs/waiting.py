"""Waiting for the first failure, and for all."""

from concurrent.futures import FIRST_EXCEPTION, ProcessPoolExecutor, wait


def invert(x):
    return 1 / x


def main():
    with ProcessPoolExecutor() as executor:
        futures = [executor.submit(invert, x) for x in (0, 1, 2, 4)]
        done, _ = wait(futures, return_when=FIRST_EXCEPTION)
        print(any(isinstance(f.exception(), ZeroDivisionError) for f in done))
        done, left = wait(futures)
        print(len(done), len(left), [f.result() for f in futures[1:]])


if __name__ == "__main__":
    main()
