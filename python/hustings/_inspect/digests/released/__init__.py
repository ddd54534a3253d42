"""The digests of feature levels up to 13. Stored data has them, so their results never change.

``tests/python/capture/test_digests.py`` compares them with those of the release.
"""
