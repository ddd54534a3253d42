"""Functions that are found by a name."""

import math
from concurrent.futures import ProcessPoolExecutor


def circle(r):
    return math.pi * r * r


def square(a):
    return a * a


SHAPES = {"circle": circle, "square": square}


def area(name, size):
    assert globals()[name] is SHAPES[name]
    return round(SHAPES[name](size), 3)


def main():
    with ProcessPoolExecutor() as executor:
        print(list(executor.map(area, SHAPES, (1, 2))))


if __name__ == "__main__":
    main()
