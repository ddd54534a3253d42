"""Runs an attempt of a workflow. ``docs/rules/workflows.md`` has the rules.

``calls`` and ``arguments`` describe a call, ``log`` talks to the cluster, and ``run`` compares the
two. ``steps`` and ``children`` perform calls, ``loop`` does so for coroutines, and ``api`` offers
them to the context and the client.

A step is recorded before it begins, so that an interrupted one is compared, counted, and finished
by a cleanup. ``check`` and ``debug`` replay with this code on a ``StoredLog``, which refuses every
change. So no step can begin there.
"""
