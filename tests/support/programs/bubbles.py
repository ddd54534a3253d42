"""Simulated annealing, its parameters in a named tuple."""

import random
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple


class Run(NamedTuple):
    seed: int
    steps: int = 300
    heat: float = 1.0


def energy(x):
    return (x - 3) ** 2 + 2


def search(run):
    rng, x, heat = random.Random(run.seed), 0.0, run.heat
    for _ in range(run.steps):
        other = x + rng.uniform(-heat, heat)
        x = other if energy(other) < energy(x) else x
        heat *= 0.99
    return run._replace(heat=round(energy(x), 3))


def main():
    with ProcessPoolExecutor() as executor:
        runs = list(executor.map(search, [Run(seed) for seed in range(4)]))
    print(min(runs, key=lambda run: run.heat), type(runs[0]).__name__)


if __name__ == "__main__":
    main()
