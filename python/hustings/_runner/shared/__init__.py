"""Runs many calls with ``concurrency=`` in the event loop of one runner.

The native loop reads frames and calls ``runner.start`` and ``runner.interrupt``. Between frames it
runs the event loop.
"""
