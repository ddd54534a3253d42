"""Turns calls, results and exceptions into bytes and back.

``calls`` encodes a call for the client, ``results`` encodes its outcome for the runner, and
``codec`` decodes both. Nothing is imported here, because a runner needs only a part.
"""
