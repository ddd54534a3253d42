"""The journal of a task as its attempt uses it. ``docs/rules/workflows.md`` has the rules.

Released programs rely on them, so they are not developed further; ``workflow`` has the strict ones.

``calls`` identifies a call, ``matching`` finds its entry, ``storage`` talks to the cluster, and
``failures`` decides which exceptions stay. ``attempt`` combines them for functions, and
``coroutines`` for ``await``.
"""
