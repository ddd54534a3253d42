"""The runner: a process that a node starts to call the functions of tasks.

``execution`` has the life cycle of an attempt, whose hosts are in ``process``, ``shared``,
``threads`` and ``inline``. Scripts use some of these modules too, so nothing is imported here.
"""
