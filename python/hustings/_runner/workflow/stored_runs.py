"""The rules of stored runs. A run records the feature level at which it began, and its replay keeps
the rules of that level. Runs from below level 16 have recorded 0."""

DEPLOYS_LEVEL = 19
"""From this level on, a step keeps its children through retries, and ``has_fitted`` of a call also
covers the fields of its value."""
EFFECTS_LEVEL = 20
"""From this level on, the arguments, limits and keys of steps are checked, and all signals."""
