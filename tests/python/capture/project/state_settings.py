"""A module of the project of `state_script`."""

import collections
import dataclasses
import functools
import logging
import os
import random
import threading
import time
from pathlib import Path

import numpy as np


@dataclasses.dataclass
class Options:
    rate: int = 1
    device: str = "cpu"

    def doubled(self):
        return 2 * self.rate

    def set_rate(self, rate):
        self.rate = rate


class Limits:
    most = 1

    def read(self):
        return self.most


early = threshold = 1
prepared = 1
imported_late = 1
CONFIG = {"rate": 1, "verbose": False}
OPTIONS, DEVICE = Options(), Options()
TABLE = np.zeros(300_000)
FOLDER = Path(__file__).parent
STARTED, PID = time.time(), os.getpid()
LOCK, LOG = threading.Lock(), logging.getLogger("state")
WORDS = {str(i) for i in range(50)}
SQUARES = {}
SEEN = collections.defaultdict(list)
calls, model = 0, None
seeded = np.random.default_rng(0)
unseeded = random.Random()


def rate():
    return CONFIG["rate"]


def variable(name):
    return os.getenv(name)


def own_state(x):
    global calls, model
    with LOCK:
        LOG.debug("%s", FOLDER)
        calls += 1
        SEEN[x].append(x)
        model = model or os.getpid()
        if x + 1 not in SQUARES:
            SQUARES[x + 1] = x * x
        return SQUARES[x + 1] + len(WORDS) + int(unseeded.random())


@functools.cache
def token():
    return os.urandom(8)


weights = None
ROWS = [{"size": i} for i in range(120_000)]


def load(version=1):
    global weights
    weights = [version]


def weigh(x):
    if x:
        if weights is None:
            load()
        x *= weights[0]
    return x


@functools.cache
def options():
    return Options()


class Shared:
    instance = None

    @classmethod
    def get(cls):
        if cls.instance is None:
            cls.instance = Options()
        return cls.instance


DEFAULTS = {"rate": 1}


def completed():
    DEFAULTS.setdefault("seed", 0)
    return DEFAULTS["rate"]
