"""The history of a cluster: rows of events, and the elections, faults and failed tasks in them.

``events`` has the rows. The other modules find something in them, or make tables of them.

Events are not replicated, so crashes and gaps are inferred from what the surviving nodes recorded.
"""
