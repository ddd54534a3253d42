"""The project of ``sweep.py``."""
