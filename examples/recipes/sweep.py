"""A parameter sweep that can be killed: the next run computes only what is missing."""

import itertools
import time

from projectile.physics import Atmosphere

import hustings as hs


@hs.per_runner
def atmosphere() -> Atmosphere:
    print("loading the model")
    return Atmosphere()


@hs.task(cache=True)
def distance(speed: int, angle: int) -> float:
    print(f"computing {speed} m/s at {angle} degrees")
    time.sleep(0.1)  # stands for a long computation
    return atmosphere().distance(speed, angle)


if __name__ == "__main__":
    grid = list(itertools.product([50, 100], range(20, 60, 4)))
    with hs.Cluster.local(1, slots=2, data_dir="sweep-state"):
        futures = {distance.submit(*point): point for point in grid}
        for future in hs.as_completed(futures):
            speed, angle = futures[future]
            print(f"{speed} m/s at {angle} degrees: {future.result():.0f} m", flush=True)
