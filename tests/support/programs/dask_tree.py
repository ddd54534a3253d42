"""A sum by pairs."""

import dask


@dask.delayed
def add(x, y):
    return x + y


def main():
    values = [dask.delayed(x) for x in range(16)]
    while len(values) > 1:
        values = [add(*values[i : i + 2]) for i in range(0, len(values), 2)]
    print(values[0].compute(scheduler="processes"))


if __name__ == "__main__":
    main()
