"""The first example of dask.delayed."""

import dask


def inc(x):
    return x + 1


def double(x):
    return x * 2


def add(x, y):
    return x + y


def main():
    output = [dask.delayed(add)(dask.delayed(inc)(x), dask.delayed(double)(x)) for x in range(1, 6)]
    total = dask.delayed(sum)(output)
    print(total.compute(scheduler="processes"))


if __name__ == "__main__":
    main()
