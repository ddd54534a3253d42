"""Tasks that nodes and clients of different systems share."""

import os
import sys
import time
from pathlib import Path

import hustings as hs


@hs.task(name="guest.square")
def square(x):
    return x * x


@hs.task(name="guest.square_after")
def square_after(gate, x):
    while not Path(gate).exists():
        time.sleep(0.01)
    return x * x


@hs.task(name="guest.reverse")
def reverse(data):
    return sys.platform, bytes(data)[::-1]


@hs.task(name="guest.sum_of_squares")
def sum_of_squares(count):
    return sum(hs.gather([square.submit(x) for x in range(count)]))


@hs.task(name="guest.spin", timeout=1, retries=0)
def spin():
    while True:
        time.sleep(0.01)


@hs.task(name="guest.process")
def process():
    return os.getpid()


@hs.task(name="guest.count_to")
def count_to(end):
    yield from range(end)
