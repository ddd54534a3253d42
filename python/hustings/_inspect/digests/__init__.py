"""Digests of values. ``stable`` identifies calls, and ``structure`` has the rules for code.

``released`` has the digests of earlier feature levels. A journal records which kind its run began
with; stored steps of plain tasks have the released kind. A call with an id or a cache key sends
both, since its client does not know which is stored. ``tests/stored/`` has golden values.
"""
