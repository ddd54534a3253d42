"""Initializers and tasks for the tests of how runners begin and end."""

import atexit
import os
import random
from pathlib import Path

import hustings as hs

random.seed(0)
state = {"calls": 0}


@hs.task
def prepare(value="default"):
    state.update(value=value, calls=state["calls"] + 1)
    os.environ["PREPARED"] = "yes"


@hs.task
def prepared():
    return len(state.get("value", "")), state["calls"], os.environ.get("PREPARED")


@hs.task
def leave_open(folder):
    state["file"] = file = open(f"{folder}/rows", "w")  # noqa: SIM115
    state["cycle"] = state
    file.write("row")
    atexit.register(Path(folder, "hook").touch)


def seed(number):
    random.seed(number)


@hs.task
def draw():
    return random.random()


@hs.task
def load_model():
    if "model" not in state:
        state["model"] = b"x" * 170_000_000
