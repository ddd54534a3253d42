"""The keys of cached calls, and the check that a runner has the code which a key stands for."""
