"""Digests of values. ``stable`` identifies calls, and ``contents`` makes the keys of the cache."""
