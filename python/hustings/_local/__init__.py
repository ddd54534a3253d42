"""Local clusters: starting nodes and runners on this machine, and injecting faults."""
