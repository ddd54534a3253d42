"""Random numbers from seeds."""

import random
from concurrent.futures import ProcessPoolExecutor

FACES = range(1, 7)


def throw(seed, times=100):
    rng = random.Random(seed)
    return sum(rng.choice(FACES) for _ in range(times))


def main():
    with ProcessPoolExecutor() as executor:
        print(list(executor.map(throw, range(8))))


if __name__ == "__main__":
    main()
