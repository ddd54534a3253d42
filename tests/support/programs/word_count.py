"""Map and reduce."""

import collections
import functools
import operator
from concurrent.futures import ProcessPoolExecutor

TEXT = """to be or not to be that is the question
whether tis nobler in the mind to suffer
the slings and arrows of outrageous fortune"""


def count(line):
    return collections.Counter(line.split())


def main():
    with ProcessPoolExecutor() as executor:
        total = functools.reduce(operator.add, executor.map(count, TEXT.splitlines()))
    print(total.most_common(3))


if __name__ == "__main__":
    main()
