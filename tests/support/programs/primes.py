"""The example of ProcessPoolExecutor in the library reference."""

import math
from concurrent.futures import ProcessPoolExecutor

PRIMES = [112272535095293, 112582705942171, 115280095190773, 115797848077099, 1099726899285419]


def is_prime(n):
    if n % 2 == 0:
        return False
    return all(n % i for i in range(3, min(math.isqrt(n), 20_000) + 1, 2))


def main():
    with ProcessPoolExecutor() as executor:
        for number, prime in zip(PRIMES, executor.map(is_prime, PRIMES), strict=True):
            print(f"{number} is prime: {prime}")


if __name__ == "__main__":
    main()
