"""All code that replaces parts of the standard library, or reads its private attributes.

An import changes nothing. ``tests/python/runner/test_interpreter.py`` has the contract of each
patch, and so shows which of them a new version of Python breaks.
"""
