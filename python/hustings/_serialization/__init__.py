"""Turns calls, results and exceptions into bytes and back.

The client encodes a call with ``calls``. The runner decodes it and encodes its outcome with
``attempts``. The client decodes the outcome with ``codec``. Nothing is imported here, so that
runners start quickly.
"""
