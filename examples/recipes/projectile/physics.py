"""The model of ``sweep.py``. After an edit here, the sweep computes everything again."""

import math

GRAVITY = 9.81
STEP_S = 0.001


class Atmosphere:
    """The drag of the air at each metre of height."""

    def __init__(self) -> None:
        self.drag = [0.002 * math.exp(-height / 8_500) for height in range(100_000)]

    def distance(self, speed: float, angle: float) -> float:
        """Return how far a ball flies, in metres."""
        position, velocity = 0j, speed * 1j ** (angle / 90)
        while position.imag >= 0:
            drag = self.drag[int(position.imag)] * abs(velocity) * velocity
            velocity -= (drag + GRAVITY * 1j) * STEP_S
            position += velocity * STEP_S
        return position.real
