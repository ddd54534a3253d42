"""Tasks that the native client calls by name."""

import os
import sys
import time
import types

import hustings as hs


@hs.task(name="echo")
def echo(value):
    return value


@hs.task(name="hold")
def hold(value):
    return value


@hs.task(name="fail")
def fail(_):
    # The client cannot import this class.
    module = sys.modules["only_in_the_runner"] = types.ModuleType("only_in_the_runner")
    module.Unknown = type("Unknown", (Exception,), {"__module__": module.__name__})
    raise module.Unknown("lost key")  # somewhere else


@hs.task(name="lost")
def lost(_):
    os._exit(1)


@hs.task(name="late")
def late(_):
    time.sleep(60)
