"""Keeps the module name in pickles and digests the same after a module has moved."""

import importlib
import sys


def pin_module(name: str, stored_name: str) -> None:
    """Make pickles refer to the functions and classes of the module ``name`` by ``stored_name``,
    which earlier releases can import. Call this at the end of the module."""
    module = sys.modules[name]
    for value in vars(module).values():
        if callable(value) and getattr(value, "__module__", None) == name:
            value.__module__ = stored_name
    # cloudpickle pickles a function by value unless its module is in sys.modules.
    sys.modules[stored_name] = module
    package, _, attribute = stored_name.rpartition(".")
    setattr(importlib.import_module(package), attribute, module)
