"""Runs an attempt of a workflow. ``docs/workflows.md`` has the rules.

``calls`` and ``arguments`` describe a call, ``log`` talks to the cluster, and ``run`` compares the
two. ``steps`` and ``children`` perform calls, ``loop`` does so for coroutines, and ``api`` offers
them to the context and the client.
"""
