"""What the script sets up while it is imported holds too."""

from concurrent.futures import ProcessPoolExecutor
from decimal import Decimal, getcontext

getcontext().prec = 40


def root(x):
    return Decimal(x).sqrt()


def main():
    with ProcessPoolExecutor() as executor:
        print(*executor.map(root, (2, 3, 5)), sep="\n")


if __name__ == "__main__":
    main()
