"""Client side of a cluster: task submission, the current cluster, and status objects."""
