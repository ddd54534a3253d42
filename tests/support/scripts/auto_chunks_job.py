"""A script whose classes, globals and state meet ``chunksize="auto"``."""

import dataclasses
import functools
import itertools
import os
import sys

import hustings as hs

FACTOR = 2


@dataclasses.dataclass
class Point:
    x: int

    def __abs__(self):
        return Point(self.x * FACTOR)


def scale(x):
    return x * FACTOR


def grow(items, x):
    items.append(x)
    return items


def reused():
    items = [0]
    for items[0] in range(500):
        yield items


if __name__ == "__main__":
    with hs.Cluster.local(1, slots=2) as cluster:
        auto, numbers = functools.partial(cluster.map, chunksize="auto"), range(500)
        lists = [[x] for x in numbers]
        assert list(auto(grow, itertools.repeat([]), numbers)) == lists
        assert list(auto(functools.partial(grow, []), numbers)) == lists
        assert list(auto(lambda x, items=[]: grow(items, x), numbers)) == lists
        assert list(auto(list, reused())) == lists
        scaled, points = auto(scale, range(5000)), auto(abs, [1, *map(Point, numbers)])
        FACTOR = 3
        assert list(scaled) == [2 * x for x in range(5000)]
        assert list(points) == [1, *(Point(2 * x) for x in numbers)]
        auto(os.mkdir, [os.path.join(sys.argv[1], str(x)) for x in numbers])  # never read
