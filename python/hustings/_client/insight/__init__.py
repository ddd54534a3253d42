"""Looks inside of tasks: their descriptions, their stacks, and the problems of a cluster."""
