"""The variables by which a node tells a runner its limits, and the way back to the node."""

import os

DOOR, NODE = "HUSTINGS_TASK_DOOR", "HUSTINGS_TASK_NODE"
"""Variables that tell a runner the way to its node."""
PAYLOAD_LIMIT = int(os.environ.get("HUSTINGS_PAYLOAD_LIMIT", 64 << 10))
"""``limits.blob_bytes``, with a default where the node does not say."""
ALLOW_PICKLE = os.environ.get("HUSTINGS_ALLOW_PICKLE") == "1"
