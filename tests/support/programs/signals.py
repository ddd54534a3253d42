"""Enumerations are compared by identity."""

import enum
from concurrent.futures import ProcessPoolExecutor


class Light(enum.Enum):
    RED = "stop"
    GREEN = "go"
    AMBER = "wait"


NEXT = {Light.RED: Light.GREEN, Light.GREEN: Light.AMBER, Light.AMBER: Light.RED}


def step(light):
    return Light.RED if light is Light.AMBER else NEXT[light]


def main():
    with ProcessPoolExecutor() as executor:
        after = list(executor.map(step, Light))
    print(after, after[0] is Light.GREEN)


if __name__ == "__main__":
    main()
