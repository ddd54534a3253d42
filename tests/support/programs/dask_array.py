"""Blocks of an array."""

import dask
import dask.array
import numpy as np


def center(block):
    return block - block.mean()


def main():
    x = dask.array.from_array(np.arange(64.0).reshape(8, 8), chunks=(4, 4))
    print(x.map_blocks(center).std(axis=0).round(6).compute(scheduler="processes"))


if __name__ == "__main__":
    main()
