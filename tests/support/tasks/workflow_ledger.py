"""The outside world of generated applications: a file of effects for each order."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

import hustings as hs


class OutageError(Exception):
    """An effect has happened, but its answer was lost."""


class Effect(NamedTuple):
    name: str
    key: str
    release: str


def read(folder, order):
    return [Effect(*line.split()) for line in Path(folder, str(order)).read_text().splitlines()]


def record(order, name, release, outages=0):
    """Has an effect under the present idempotency key. The first ``outages`` calls then raise."""
    folder = os.environ["LEDGER"]
    with Path(folder, str(order)).open("a") as file:
        file.write(f"{name} {hs.get_context().idempotency_key} {release}\n")
    if outages and sum(x.name == name for x in read(folder, order)) <= outages:
        raise OutageError(name)


def number_of(value):
    """Reads a value of any release, as a fix does."""
    if isinstance(value, (int, str)):
        return int(value)
    if isinstance(value, (dict, list)):
        return value["number" if isinstance(value, dict) else 0]
    return getattr(value, "number", 0) or value.amount
