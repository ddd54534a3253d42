"""Captures the functions of a script with the globals that they use, and detects changes."""
