"""Warns when a task reads state that does not travel, and finds other values than the script has.

The script finds what the code reads (``reads``), and sends digests of what it may have changed
(``expectations``). The runner compares them with its own state (``verification``), because only it
knows what imports and initializers have set.
"""
